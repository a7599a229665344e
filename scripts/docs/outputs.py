"""Compares the output that a page shows with the real output.

The shown output must be complete: `[…]` stands for any text or any lines, and only IDS, NUMBERS and the white space may differ.
"""
import re

# A reader copies these values from an output into later commands.
IDS = [
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",  # a key id or a request id
    r"\d{8}T\d{6}Z-\d+",  # a backup id
    r"\b[0-9a-f]{12,}\b",  # a hash, a domain id or a drill id
    r"[0-9A-Z]{5}(?:-[0-9A-Z]{5}){4}",  # a start code
]
NUMBERS = [
    r"\b[0-9a-f]{8}(?=\+|-?\[…\])|[0-9A-Z]{5}-[0-9A-Z]{5}-",  # the beginning of an id
    r"\d{4}-\d\d-\d\d(?:T[\d:.]+Z)?",  # a date or a time
    r"(?<=127\.0\.0\.1:)\d+",  # a port of `conclave dev`
    r"(?<![\w:.-])(?:\d+\.\d(?!\.)|\d{2,})(?![\w-])",  # a log index, a size or a duration
    r"(?<=leader, )n\d|(?<=isolate )n\d|(?<=: stop )n\d|n\d(?= took over| is the leader)",  # the winner of an election
]
VARYING = re.compile(rf"(?P<omitted> ?\[…\] ?)|(?P<id>{'|'.join(IDS)})|{'|'.join(NUMBERS)}")


class OutputError(Exception):
    """The real output differs from the page."""


def compare(shown, output):
    """Returns the real value of each id in `shown`. Raises OutputError at the first difference."""
    pattern, ids, actual = "", [], "".join(f"{line}\n" for line in normalized_lines(output))
    if not shown:
        return {}
    for line in normalized_lines(shown):
        pattern += line_pattern(line, ids)
        if not re.match(pattern, actual):
            raise OutputError(f"the output lacks this line, or has other lines before it:\n{line}")
    if not (found := re.fullmatch(pattern, actual)):
        raise OutputError("the output has more lines than the page")
    return dict(zip(ids, found.groups()))


def normalized_lines(text):
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def line_pattern(line, ids):
    """Returns a pattern with a group for each id in `line`, and adds these ids to `ids`."""
    if line == "[…]":
        return r"(?:.*\n)*?"
    pattern, position = "", 0
    for found in VARYING.finditer(line):
        pattern += re.escape(line[position:found.start()])
        if found["omitted"]:
            # Omitted text in the middle of a line may contain a line break.
            pattern += r".*(?:\n.*)?" if 0 < found.start() and found.end() < len(line) else ".*"
        elif found["id"]:
            ids.append(found["id"])
            pattern += rf"([\w-]{{{len(found['id']) - 3},}})"
        else:
            pattern += r"[\w:.-]+"
        position = found.end()
    return pattern + re.escape(line[position:]) + r"\n"
