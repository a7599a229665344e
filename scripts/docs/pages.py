"""Turns a Markdown page into the steps that scripts/docs/newcomer follows.

A `sh` block has commands, and the next `console` block has their output. A `console` block with `$ ` has both.
A command must fail if its output shows `error: ` or `^C`, and must succeed otherwise.
A `mermaid` block, or a `text` block with an arrow (►), is a picture. Every other block needs a hint.
A hint is a comment that says what a reader learns from the text:

    <!-- for the test: on n1 n2 -->           the next block or `$` runs on these servers, as root; n1 stands for each server
    <!-- for the test: $ COMMAND -->          the reader does something that the text describes; reader.sh has helper functions
    <!-- for the test: save FILE -->          the reader writes the next block to a file; `append` adds the block to the file
    <!-- for the test: repeat -->             the reader repeats each command of the next block until the output appears
    <!-- for the test: for OLD type NEW -->   from now on, the reader replaces a placeholder
    <!-- for the test: do NAME ARGUMENT -->   the reader does something else: the method NAME of Reader
    <!-- for the test: skip REASON -->        nobody runs the next block here, and the script prints the reason
"""
import dataclasses
import re
import sys
import textwrap

ELEMENT = re.compile(r"^ *```(?P<language>\w*)\n(?P<block>.*?)\n *```$|<!-- for the test: (?P<hint>.*?) -->|^## (?P<heading>[^\n]*)", re.S | re.M)
COMMAND_WITH_OUTPUT = re.compile(r"^\$ ((?:[^\n]*<<'END'\n.*?^END$)|(?:[^\n]*\\\n)*[^\n]*)(.*?)(?=^\$ |\Z)", re.S | re.M)


@dataclasses.dataclass
class Step:
    place: str
    heading: str
    command: str = ""
    shown: str = ""
    nodes: tuple = ()
    repeat: bool = False
    # A method of Reader with its arguments, in place of a command.
    action: tuple = ()


def read_steps(clone, page):
    text, steps, heading, hints, destination = (clone / page).read_text(), [], "", {}, None
    for found in ELEMENT.finditer(text):
        place = f"{page}:{text.count(chr(10), 0, found.start()) + 1}"
        if found["heading"]:
            heading = found["heading"]
            continue
        if found["hint"]:
            word, _, rest = found["hint"].partition(" ")
            match word:
                case "on": hints["nodes"] = tuple(rest.split())
                case "repeat": hints["repeat"] = True
                case "save" | "append" | "skip": destination = word, rest
                case "for": steps.append(Step(place, heading, action=("replace", *rest.split(" type "))))
                case "do": steps.append(Step(place, heading, action=tuple(rest.split())))
                case "$":
                    steps.append(Step(place, heading, "\n".join(line.strip() for line in rest.splitlines()), **hints))
                    hints = {}
                case _: sys.exit(f"{place}: unknown hint {found[0]}")
            continue
        block = textwrap.dedent(found["block"])
        match destination, found["language"]:
            case ("skip", reason), _:
                steps.append(Step(place, heading, action=("skip", f"{place}: {reason}")))
            case (word, file), _:
                redirection = ">" if word == "save" else ">>"
                steps.append(Step(place, heading, f"mkdir -p $(dirname {file}) && cat {redirection} {file} <<'END'\n{block}\nEND", **hints))
            case _, "sh":
                steps.append(Step(place, heading, block, **hints))
            case _, "console" if block.startswith("$ "):
                steps += [Step(place, heading, command, shown.strip(), **hints) for command, shown in COMMAND_WITH_OUTPUT.findall(block)]
            case _, "console" if steps and steps[-1].command and not steps[-1].shown:
                steps[-1].shown = block
            case _, language if language == "mermaid" or (language == "text" and "►" in block):
                continue
            case _ if page != "README.md":
                sys.exit(f"{place}: this block is neither commands nor the output of the block before, and has no hint")
        hints, destination = {}, None
    return steps


def commands_only_in_text(text, typed):
    """Returns the `conclave` commands in the sentences and tables of `text` whose words and options no line of `typed` has."""
    lines = [set(re.split(r"[\s=;()'\"]+", line)) for line in typed.replace("\\\n", "").splitlines()]
    missing = []
    for command in re.findall(r"`conclave ([a-z][^`]*)`", ELEMENT.sub("", text)):
        words = {*re.match(r"[a-z][a-z-]*(?: [a-z][a-z-]*\b)*", command)[0].split(), *re.findall(r"--[a-z-]+", command)}
        if not any(words <= line for line in lines):
            missing.append(f"conclave {command}")
    return missing
