"""Finds the Markdown tables in the output of a measurement, and trims them for a page."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from lib.figures.results import FigureError

RULE = re.compile(r"(\| *:?-+:? *)+\|")
NUMBER = re.compile(r"[0-9][0-9,]*(\.[0-9]+)?")


@dataclass(frozen=True)
class Table:
    heads: list[str]
    rows: list[list[str]]

    def without(self, *heads: str) -> "Table":
        dropped = [self.column(head) for head in heads]
        kept = [at for at in range(len(self.heads)) if at not in dropped]
        return Table([self.heads[at] for at in kept], [[row[at] for at in kept] for row in self.rows])

    def only_rows(self, titles: Sequence[str]) -> "Table":
        by_title = {row[0]: row for row in self.rows}
        if missing := [title for title in titles if title not in by_title]:
            raise FigureError(f"the table has no row `{missing[0]}`")
        return Table(self.heads, [by_title[title] for title in titles])

    def worst_by(self, head: str) -> "Table":
        """One row for each value of the column `head`, with the largest number of each other column."""
        key = self.column(head)
        groups: dict[str, list[list[str]]] = {}
        for row in self.rows:
            groups.setdefault(row[key], []).append(row)
        rows = [[largest(column) for column in zip(*group, strict=True)] for group in groups.values()]
        return Table(self.heads, rows)

    def column(self, head: str) -> int:
        if head not in self.heads:
            raise FigureError(f"the table has no column `{head}`, only: {' | '.join(self.heads)}")
        return self.heads.index(head)

    def markdown(self) -> str:
        columns = zip(*self.rows, strict=True)
        rule = "".join("---:|" if any(it[:1].isdigit() for it in column) else "---|" for column in columns)
        lines = [f"| {' | '.join(cells)} |" for cells in [self.heads, *self.rows]]
        return "\n".join([lines[0], f"|{rule}", *lines[1:]])


def find_tables(output: str) -> list[Table]:
    """Lines of progress may stand between the rows of a table, so only the next rule begins another."""
    lines = [line.strip() for line in output.splitlines() if line.startswith("|")]
    rules = [at for at, line in enumerate(lines) if at > 0 and RULE.fullmatch(line)]
    if not rules:
        raise FigureError("the output has no table")
    ends = [*(rule - 1 for rule in rules[1:]), len(lines)]
    tables = []
    for rule, end in zip(rules, ends, strict=True):
        table = Table(split_cells(lines[rule - 1]), [split_cells(line) for line in lines[rule + 1 : end]])
        if not table.rows or any(len(row) != len(table.heads) for row in table.rows):
            raise FigureError(f"the table `{lines[rule - 1]}` is incomplete")
        tables.append(table)
    return tables


def split_cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.removeprefix("|").removesuffix("|").split("|")]


def largest(cells: Sequence[str]) -> str:
    numbers = [cell for cell in cells if NUMBER.fullmatch(cell)]
    if not numbers:
        return ", ".join(dict.fromkeys(cells))
    return max(numbers, key=lambda cell: float(cell.replace(",", "")))
