"""The results of the parts of scripts/release, in the layout that scripts/runner/results.py describes."""

from dataclasses import dataclass
from pathlib import Path

from lib.harness.benchmark import MISS_MARK


class FigureError(Exception):
    """A figure cannot be written. The message says why."""


@dataclass(frozen=True)
class Measurement:
    """A part that has run to its end with the binary."""

    folder: Path
    command: str
    machine: str
    output: str
    # The figures that are beyond their limits, or "" if the part has passed.
    misses: str


@dataclass(frozen=True)
class Results:
    folder: Path
    # The binary's SHA-256, abbreviated as in the results.
    digest: str
    # The output of `conclave --version`.
    version: str

    def read(self, part: str) -> Measurement:
        folder = self.folder / part
        if not (folder / "result").exists():
            raise FigureError(f"the part {part} has not run")
        verdict, _seconds, _commit, digest, *_ = (folder / "result").read_text().split()
        output = (folder / "log").read_text(errors="replace")
        misses = find_misses(output) if verdict == "FAILED" else ""
        if verdict != "passed" and not misses:
            raise FigureError(f"the part {part} has failed")
        if digest != self.digest:
            raise FigureError(f"the part {part} ran with another binary")
        command = (folder / "command").read_text().strip()
        machine = (folder / "machine").read_text().strip()
        return Measurement(folder, command, machine, output, misses)


def find_misses(output: str) -> str:
    return next((line.removeprefix(MISS_MARK) for line in output.splitlines() if line.startswith(MISS_MARK)), "")
