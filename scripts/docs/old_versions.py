"""Finds the places where a page names an earlier release or the number of a feature level."""

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from links import COMMENT_OR_CODE_SPAN, FENCED_CODE, blank

ROOT = Path(__file__).resolve().parents[2]
HISTORY_PAGES = (
    "CHANGELOG.md",
    "docs/compatibility.md",
    "docs/guides/upgrade.md",
    "docs/guides/migrate-from-format-1.md",
)
# Data of every release must stay readable, so its specification and its samples say which release wrote what.
FORMAT_PAGES = ("docs/formats.md", "docs/vectors/*", "docs/examples/reader/*", "crates/cli/tests/releases/*/*")
# These repeat the comments of the code, which say what a call, a flag or a key requires.
GENERATED_PAGES = (
    "docs/api.md",
    "docs/reference/commands.md",
    "docs/reference/secret-files.md",
    "docs/condition-keys.md",
)

MEASURED = re.compile(r"<!-- measured.*?<!-- end of measured -->", re.DOTALL)
LINK_ADDRESS = re.compile(r"\]\([^)]*\)")
# In lower case, so that "FIPS 140-3 Level 3" does not match.
LEVEL_OR_FORMAT = r"\blevels? \d+|\bformat 1\b"
# What follows a number that is a quantity, as in "0.5 s" and "0.3 to 4 s".
UNIT = r"(?:(?: to |–)[\d.]+)? ?(?:%|×|(?:[mµ]?s|seconds|[KMG]i?B)\b)"


@dataclass(frozen=True)
class Mention:
    line: int
    text: str


def is_exempt(page: str) -> bool:
    path = PurePosixPath("/", page)
    return any(path.match(f"/{pattern}") for pattern in (*HISTORY_PAGES, *FORMAT_PAGES, *GENERATED_PAGES))


def earlier_releases(compatibility_page: str, present_version: str) -> list[str]:
    """The versions in the page's table of versions, such as 0.4, without the one that is being built."""
    listed = re.findall(r"^\| (\d+\.\d+) \| `", compatibility_page, re.MULTILINE)
    return [version for version in listed if not present_version.startswith(f"{version}.")]


def prose(page: str, text: str) -> str:
    """The sentences of a Markdown page or of a sample of settings, on their original lines."""
    if page.endswith(".toml"):
        return re.sub(r"^(?!#).*|^# [\w.]+ = .*", "", text, flags=re.MULTILINE)
    for pattern in (MEASURED, FENCED_CODE, COMMENT_OR_CODE_SPAN, LINK_ADDRESS):
        text = blank(pattern, text)
    return text


def find_mentions(page: str, text: str, releases: Sequence[str]) -> Iterator[Mention]:
    versions = "|".join(map(re.escape, releases))
    pattern = re.compile(rf"(?<![\w.])v?(?:{versions})(?:\.0)?(?!\.?\d|{UNIT})|{LEVEL_OR_FORMAT}")
    for number, line in enumerate(prose(page, text).split("\n"), 1):
        for found in pattern.finditer(line):
            yield Mention(number, found[0])


def main() -> None:
    present_version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    releases = earlier_releases((ROOT / "docs/compatibility.md").read_text(), present_version)
    if not releases:
        sys.exit("docs/compatibility.md has no table of versions")
    command = ["git", "ls-files", "-z", "-co", "--exclude-standard", "*.md", "docs/*.toml"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    pages = [page for page in listed if (ROOT / page).is_file() and not is_exempt(page)]
    problems = [
        f'{page}:{mention.line}: names "{mention.text}"'
        for page in pages
        for mention in find_mentions(page, (ROOT / page).read_text(), releases)
    ]
    if problems:
        advice = f"Describe the present version, and move what still holds to one of {', '.join(HISTORY_PAGES)}."
        sys.exit("\n".join([*problems, advice]))
    print(f"Checked {len(pages)} pages for old versions.")


if __name__ == "__main__":
    main()
