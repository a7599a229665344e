"""The text format of a surface, and the rule that a fact may be added but not removed or changed."""

from collections.abc import Callable
from pathlib import Path

# The name of each fact, and its type or value.
Facts = dict[str, str]

SEPARATOR = " = "


def read_facts(path: Path) -> Facts:
    return dict(line.split(SEPARATOR, 1) for line in path.read_text().splitlines())


def write_facts(path: Path, facts: Facts) -> None:
    path.write_text("".join(f"{name}{SEPARATOR}{value}\n" for name, value in sorted(facts.items())))


def compare_facts(released: Facts, current: Facts, is_compatible: Callable[[str, str], bool] = str.__eq__) -> list[str]:
    """Returns a line for each released fact that is gone or has changed."""
    breaks = []
    for name, value in sorted(released.items()):
        if name not in current:
            breaks.append(f"{name} is gone (was: {value})")
        elif not is_compatible(value, current[name]):
            breaks.append(f"{name} has changed from `{value}` to `{current[name]}`")
    return breaks
