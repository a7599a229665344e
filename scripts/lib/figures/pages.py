"""Writes and checks the generated regions of the pages, and the generated files.

A region is the text between the lines `<!-- measured: NAME -->` and `<!-- end of measured -->`.
"""

import re
from pathlib import Path

from lib.figures.catalog import FILES, REGIONS, Writer
from lib.figures.results import FigureError, Results

REGION = re.compile(
    r"^<!-- measured: (?P<name>\S+) -->\n(?P<text>(?:(?!<!--).*\n)*)<!-- end of measured -->$", re.MULTILINE
)


def format_region(name: str, text: str) -> str:
    body = f"\n{text}\n\n" if text else ""
    return f"<!-- measured: {name} -->\n{body}<!-- end of measured -->"


def write_figures(root: Path, results: Results) -> list[str]:
    """Empties each figure that the results lack, so that none of another binary remains. Returns the reasons."""
    if problems := check_names(root):
        return problems

    def attempt(place: str, write: Writer) -> str:
        try:
            return write(results)
        except FigureError as error:
            problems.append(f"{place}: {error}")
            return ""

    for page, writers in REGIONS.items():
        regions = {name: format_region(name, attempt(f"{page}, {name}", write)) for name, write in writers.items()}
        (root / page).write_text(replace_regions((root / page).read_text(), regions))
    for path, file in FILES.items():
        (root / path).write_text(attempt(path, file.write) or file.empty)
    return problems


def replace_regions(text: str, regions: dict[str, str]) -> str:
    return REGION.sub(lambda found: regions[found["name"]], text)


def check_figures(root: Path) -> list[str]:
    problems = check_names(root)
    for page in REGIONS:
        regions = REGION.finditer((root / page).read_text())
        problems += [f"{page}: the region {it['name']} is empty" for it in regions if not it["text"].strip()]
    problems += [f"{path} is empty" for path, file in FILES.items() if (root / path).read_text() in ("", file.empty)]
    return problems


def check_names(root: Path) -> list[str]:
    """Each figure stands exactly once in its page."""
    problems = []
    for page, writers in REGIONS.items():
        names = [found["name"] for found in REGION.finditer((root / page).read_text())]
        problems += [f"{page}: nothing measures the region {name}" for name in names if name not in writers]
        problems += [f"{page}: needs exactly one region {name}" for name in writers if names.count(name) != 1]
    return problems
