"""Keeps the results of checks across runs, and decides whether a result still counts.

Each check has a directory with these files:

    result     the fields of `Result` for the last attempt, on one line
    earlier    such a line for each earlier attempt that did not pass
    log        the output of the last attempt; earlier logs are log.1 and so on
    command    the command of the last attempt
    machine    the processor of the last attempt
"""

import fcntl
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import astuple, dataclass, replace
from enum import StrEnum
from pathlib import Path

from runner import subjects
from runner.check import Check, UsageError
from runner.subjects import NONE

# A check reports a part that it has left out in a line with this beginning.
SKIP_MARK = "!! "


class State(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    # The command has succeeded, but has left out a part that its row demands.
    SKIPPED = "SKIPPED"
    INTERRUPTED = "interrupted"
    # The result belongs to another binary or to other sources.
    OUTDATED = "outdated"
    NOT_RUN = "not run"

    @property
    def is_failure(self) -> bool:
        return self in (State.FAILED, State.SKIPPED)


@dataclass(frozen=True)
class Result:
    verdict: State = State.NOT_RUN
    seconds: int = 0
    commit: str = NONE
    digest: str = NONE
    sources: str = NONE
    processor_seconds: int = 0
    seed: str = NONE

    @classmethod
    def parse(cls, line: str) -> "Result":
        verdict, seconds, commit, digest, sources, processor_seconds, seed = line.split()
        return cls(State(verdict), int(seconds), commit, digest, sources, int(processor_seconds), seed)

    def format(self) -> str:
        return " ".join(map(str, astuple(self))) + "\n"


@dataclass(frozen=True)
class Results:
    folder: Path
    binary: Path
    # Returns a hash of the sources for which the results count.
    fingerprint: Callable[[], str] = lambda: NONE

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Refuses a second run, which would overwrite the results and spoil the times of the first."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "lock").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise UsageError(f"Another run uses {self.folder}.") from None
            yield

    def read(self, check: Check) -> Result:
        file = self.folder / check.name / "result"
        return Result.parse(file.read_text()) if file.exists() else Result()

    def state(self, check: Check) -> State:
        result = self.read(check)
        if result.verdict in (State.NOT_RUN, State.INTERRUPTED):
            return result.verdict
        if result.sources != self.fingerprint() or result.digest != self._digest(check):
            return State.OUTDATED
        return result.verdict

    def skips(self, check: Check) -> list[str]:
        """What the last attempt has left out."""
        if self.read(check).verdict is State.NOT_RUN:
            return []
        lines = self.log(check).read_text(errors="replace").splitlines()
        return sorted({line.removeprefix(SKIP_MARK) for line in lines if line.startswith(SKIP_MARK)})

    def earlier_attempts(self, check: Check) -> list[Result]:
        """The attempts with the present sources that did not pass."""
        file = self.folder / check.name / "earlier"
        attempts = map(Result.parse, file.read_text().splitlines() if file.exists() else [])
        return [attempt for attempt in attempts if attempt.sources == self.fingerprint()]

    def log(self, check: Check) -> Path:
        return self.folder / check.name / "log"

    def forget(self, check: Check) -> None:
        """Makes the check due."""
        folder = self.folder / check.name
        result = self.read(check)
        if result.verdict not in (State.NOT_RUN, State.PASSED):
            with (folder / "earlier").open("a") as file:
                file.write(result.format())
        (folder / "result").unlink(missing_ok=True)

    def begin(self, check: Check) -> Result:
        """Starts an attempt. It stays marked as interrupted until `finish`, so even a kill leaves a true result."""
        self.forget(check)
        log = self.log(check)
        log.parent.mkdir(parents=True, exist_ok=True)
        if log.exists():
            log.rename(log.with_suffix(f".{len(list(log.parent.glob('log.*'))) + 1}"))
        log.touch()
        log.with_name("command").write_text(f"{check.command}\n")
        log.with_name("machine").write_text(f"{subjects.describe_machine()}\n")
        begun = Result(
            verdict=State.INTERRUPTED,
            commit=subjects.describe_commit(),
            digest=self._digest(check),
            sources=self.fingerprint(),
            seed=check.seed,
        )
        self._write(check, begun)
        return begun

    def finish(self, check: Check, result: Result) -> State:
        """Keeps the result of an attempt, and returns its verdict."""
        if result.verdict is State.PASSED and not all(
            re.fullmatch(check.allowed_skips, it) for it in self.skips(check)
        ):
            result = replace(result, verdict=State.SKIPPED)
        if result.sources != self.fingerprint():
            # The attempt has seen two versions of the sources, so it counts for neither.
            result = replace(result, sources="changed")
        if check.builds_binary:
            result = replace(result, digest=self._digest(check))
        self._write(check, result)
        return result.verdict

    def _digest(self, check: Check) -> str:
        return subjects.digest(self.binary) if check.uses_binary else NONE

    def _write(self, check: Check, result: Result) -> None:
        new = self.folder / check.name / "result.new"
        new.write_text(result.format())
        # The result must not reach the disk before the log that it vouches for.
        for path in (self.log(check), new):
            with path.open() as file:
                os.fsync(file)
        new.rename(new.with_name("result"))
