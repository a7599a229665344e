"""Reads a group of Python packages from scripts/pyproject.toml. As a program, prints the group's requirements."""

import sys
import tomllib
from pathlib import Path

PYPROJECT = Path(__file__).parents[1] / "pyproject.toml"


def read_group(name: str) -> list[str]:
    """pip reads dependency groups only from version 25.1 on, and Debian 12 has an older one."""
    pins = []
    for entry in tomllib.loads(PYPROJECT.read_text())["dependency-groups"][name]:
        pins += [entry] if isinstance(entry, str) else read_group(entry["include-group"])
    return pins


if __name__ == "__main__":
    print(*read_group(sys.argv[1]), sep="\n")
