"""The mutants that cargo-mutants finds in the chosen directories."""

import hashlib
import json
import re
import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

DIRECTORIES = [
    "crates/kms/src/engine/authorize",
    "crates/policy/src/decision",
    "crates/seal/src/keyring",
    "crates/audit/src/verify",
]
CRATES = [directory.split("/")[1] for directory in DIRECTORIES]


@dataclass(frozen=True)
class Function:
    file: str
    # The offsets of its body, with both braces.
    start: int
    end: int
    returns_iterator: bool


@dataclass(frozen=True)
class Mutant:
    # Has no line, so that it outlasts changes elsewhere in the file.
    name: str
    file: str
    line: int
    start: int
    end: int
    replacement: str
    # None for a constant.
    function: Function | None
    # Of the function or the constant. An earlier result counts only for the same text.
    digest: str

    @property
    def crate(self) -> str:
        return self.file.split("/")[1]

    def apply(self, text: str, start: int = 0, end: int | None = None) -> str:
        """The part of the file's text from start to end, with this change."""
        return f"{text[start : self.start]} {self.replacement} {text[self.end : end]}"


def find_offset(text: str, place: dict[str, int]) -> int:
    return sum(len(line) + 1 for line in text.split("\n")[: place["line"] - 1]) + place["column"] - 1


def find_function(file: str, text: str, listed: dict[str, Any]) -> Function:
    start, end = (find_offset(text, listed["span"][side]) for side in ("start", "end"))
    signature = re.compile(r"^[ \w()]*\bfn [^{]*", re.MULTILINE).search(text, text.rfind("\n", 0, start) + 1, end)
    assert signature, listed
    return Function(file, signature.end(), end, listed["return_type"].startswith("-> impl Iterator"))


def list_mutants(root: Path) -> list[Mutant]:
    options = [f"--package=conclave-{crate}" for crate in CRATES] + [f"--file={it}/**" for it in DIRECTORIES]
    listed = json.loads(subprocess.check_output(["cargo", "mutants", "--list", "--json", *options], cwd=root))
    mutants = []
    counts: Counter[str] = Counter()
    for entry in listed:
        file, span = entry["file"], entry["span"]
        text = (root / file).read_text()
        start, end = (find_offset(text, span[side]) for side in ("start", "end"))
        function = find_function(file, text, entry["function"]) if entry["function"] else None
        context = text[function.start : function.end] if function else text.split("\n")[span["start"]["line"] - 1]
        name = f"{file.removeprefix('crates/')}: {' '.join(entry['name'].partition(': ')[2].split())}"
        counts[name] += 1
        name += f" ({counts[name]})" if counts[name] > 1 else ""
        digest = hashlib.sha256(context.encode()).hexdigest()[:16]
        mutants.append(Mutant(name, file, span["start"]["line"], start, end, entry["replacement"], function, digest))
    return mutants
