"""Turns the line counts of scripts/coverage/run into a table by crate, and a list of the code that never ran."""

import argparse
import re
from collections import Counter
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/testing.md"
TABLE = re.compile(r"(<!-- coverage -->\n).*?(<!-- end of coverage -->)", re.DOTALL)
SOURCE = re.compile(r"crates/(?!testing/|planted-bugs/)[^/]+/src/.*")
TEST_FILE = re.compile(r".*(tests/|tests\.rs$|/testing(/|\.rs$))")
TEST_MODULE = re.compile(r"^#\[cfg\((?:all\()?test\b.*\n(?:pub\S* )?mod \w+ \{", re.MULTILINE)


def read_counts(lcov: Path) -> dict[str, dict[int, int]]:
    """How often each line of the product has run, by file. Unit tests are no part of the product."""
    files = {}
    for record in lcov.read_text().split("SF:")[1:]:
        name, *lines = record.splitlines()
        file = name.removeprefix(f"{ROOT}/")
        if not SOURCE.match(file) or TEST_FILE.match(file):
            continue
        end = TEST_MODULE.split((ROOT / file).read_text())[0].count("\n")
        pairs = (line[3:].split(",") for line in lines if line.startswith("DA:"))
        files[file] = {int(number): int(count) for number, count in pairs if int(number) <= end}
    return files


def format_table(files: dict[str, dict[int, int]]) -> str:
    lines: Counter[str] = Counter()
    unrun: Counter[str] = Counter()
    for file, counts in files.items():
        for name in (f"`{file.split('/')[1]}`", "all"):
            lines[name] += len(counts)
            unrun[name] += sum(count == 0 for count in counts.values())
    rows = [
        f"| {it} | {lines[it]:,} | {unrun[it]:,} | {100 - 100 * unrun[it] / lines[it]:.1f} % |" for it in sorted(+lines)
    ]
    return "\n".join(["| crate | lines | never run | coverage |", "|---|---:|---:|---:|", *rows])


def list_unrun(files: dict[str, dict[int, int]]) -> str:
    parts = []
    for file, counts in sorted(files.items()):
        source = (ROOT / file).read_text().split("\n")
        for is_unrun, group in groupby(sorted(counts.items()), lambda line: line[1] == 0):
            numbers = [number for number, _ in group]
            if is_unrun:
                parts.append("\n".join([f"{file}:{numbers[0]}", *source[numbers[0] - 1 : numbers[-1]]]))
    return "\n\n".join(parts) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path)
    parser.add_argument("--write", action="store_true")
    arguments = parser.parse_args()
    files = read_counts(arguments.folder / "lines.lcov")
    (arguments.folder / "unrun.txt").write_text(list_unrun(files))
    table = format_table(files)
    print(table)
    if arguments.write:
        PAGE.write_text(TABLE.sub(rf"\1\n{table}\n\n\2", PAGE.read_text()))


main()
