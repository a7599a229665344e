"""The facts of an OpenMetrics page: each metric with its type, and each label of the metric."""

import re

from compatibility.surface.facts import Facts

LABEL = re.compile(r'(\w+)="(?:\\.|[^"\\])*"')


def read_metrics(page: str) -> Facts:
    facts: Facts = {}
    family = ""
    for line in page.splitlines():
        if declared := re.fullmatch(r"# TYPE (\S+) (\S+)", line):
            family = declared[1]
            facts[family] = declared[2]
        elif not line.startswith("#"):
            facts.update({f"{family}{{{label}}}": "label" for label in LABEL.findall(line)})
    return facts
