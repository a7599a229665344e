"""Writes a manual page for every command, from the output of --help.

manual.py BINARY FOLDER [EMULATOR...]

The file BINARY must have the name `conclave`, which the pages repeat.
"""

import concurrent.futures
import datetime
import gzip
import os
import pathlib
import re
import subprocess
import sys

Command = tuple[str, ...]

HEADING = re.compile(r"^([A-Z][^\n:.,]{0,60}):\n(?= )", re.MULTILINE)
# A line that begins a command, an option, an argument or an exit code. A description is indented further.
ITEM = re.compile(r"^ {2,6}(\S.*?)(?: {2,}(.*))?$")
SUBCOMMAND = re.compile(r"^  ([a-z][a-z0-9-]*)(?:  |$)", re.MULTILINE)


def main(binary: str, folder: pathlib.Path, emulator: list[str]) -> None:
    def run(*arguments: str) -> str:
        # An empty environment, because --help shows the values of variables.
        return subprocess.check_output([*emulator, binary, *arguments], env={}, encoding="utf-8")

    version = run("--version").strip()
    commands: list[Command] = [()]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        while commands:
            texts = pool.map(lambda command: run(*command, "--help"), commands)
            children: list[Command] = []
            for command, text in zip(commands, texts, strict=True):
                page = render(command, text, version).encode("ascii")
                (folder / f"{page_name(command)}.1.gz").write_bytes(gzip.compress(page, mtime=0))
                children += [(*command, name) for name in subcommands(text)]
            commands = children
    if not (folder / "conclave-server.1.gz").exists():
        sys.exit("found no command `server` in the output of `conclave --help`")


def subcommands(text: str) -> list[str]:
    """The commands below all headings. Options, arguments and exit codes do not begin with a letter."""
    if not re.search(r"^Usage: .*COMMAND[>\]]$", text, re.MULTILINE):
        return []
    lists = [body for heading, body in split_sections(text)[1] if not heading.startswith("Example")]
    return [name for body in lists for name in SUBCOMMAND.findall(body) if name != "help"]


def split_sections(text: str) -> tuple[str, list[tuple[str, str]]]:
    """Returns the text before the first heading, and each heading with its text."""
    start, *rest = HEADING.split(text)
    return start, list(zip(rest[::2], rest[1::2], strict=True))


def render(command: Command, text: str, version: str) -> str:
    name = page_name(command)
    start, sections = split_sections(text)
    about, _, usage = start.partition("Usage: ")
    summary = about.strip().split("\n")[0].removesuffix(".")
    date = datetime.datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), datetime.UTC).date()
    lines = [f'.TH {name.upper()} 1 {date} "{version}" "Conclave Manual"', ".nh", ".ad l"]
    lines += [".SH NAME", f"{escape(name)} \\- {escape(summary)}"]
    if usage:
        lines += [".SH SYNOPSIS", "\n.br\n".join(escape(line.strip()) for line in usage.strip().split("\n"))]
    lines += [".SH DESCRIPTION", "\n.PP\n".join(escape(part) for part in about.strip().split("\n\n"))]
    for heading, body in sections:
        lines += [f'.SH "{escape(heading.upper())}"', *render_items(body)]
    related = [(*command, child) for child in subcommands(text)]
    if command:
        related.insert(0, command[:-1])
    lines += ['.SH "SEE ALSO"', ",\n".join(f".BR {escape(page_name(other))} (1)" for other in related)]
    return "\n".join(lines) + "\n"


def render_items(body: str) -> list[str]:
    lines = []
    is_new_paragraph = False
    for line in body.split("\n"):
        if item := ITEM.match(line):
            lines += [".TP", f"\\fB{escape(item[1])}\\fR", *([escape(item[2])] if item[2] else [])]
        elif line.startswith(" ") and line.strip():
            if is_new_paragraph:
                lines.append(".IP")
            elif line.strip().startswith("- "):
                lines.append(".br")
            lines.append(escape(line.strip()))
        elif line.strip():
            lines += [".PP", escape(line)]
        is_new_paragraph = not line.strip()
    return lines


def page_name(command: Command) -> str:
    return "-".join(("conclave", *command))


def escape(text: str) -> str:
    """Escapes for roff, so that a reader can copy flags and quotes from the page."""
    special = {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", '"': r"\(dq"}
    text = "".join(special.get(char, char) if char.isascii() else f"\\[u{ord(char):04X}]" for char in text)
    return re.sub(r"^\.", r"\\&.", text, flags=re.MULTILINE)


if __name__ == "__main__":
    main(sys.argv[1], pathlib.Path(sys.argv[2]), sys.argv[3:])
