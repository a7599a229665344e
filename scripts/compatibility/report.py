"""Collects breaks, so that a failure in one part does not hide the other parts."""

import sys
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from lib.harness.waiting import HarnessError


class GateError(HarnessError):
    """A part of the gate cannot continue."""


class Report:
    """The breaks of one run. Threads may share a report."""

    def __init__(self) -> None:
        self.breaks: list[str] = []

    def add(self, part: str, lines: Iterable[str]) -> None:
        self.breaks.extend([f"{part}: {line}" for line in lines])

    @contextmanager
    def guard(self, part: str) -> Iterator[None]:
        """Turns an exception into a break."""
        try:
            yield
        except HarnessError as error:
            self.add(part, [str(error)])
        except Exception as error:  # noqa: BLE001 - a changed output can raise any error in the code that reads it
            place = traceback.extract_tb(error.__traceback__)[-1]
            self.add(part, [f"stopped by {error!r} at {place.filename}:{place.lineno}: {place.line}"])

    def print_breaks(self, prefix: str) -> None:
        for line in sorted(set(self.breaks)):
            print(f"{prefix} {line}", file=sys.stderr)
