"""Starts child processes, and ends each child by its process id."""

import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TypeVar

from compatibility.report import GateError

# Only a stuck process reaches the deadline, even on a loaded machine.
DEADLINE_SECS = 120
POLL_SECS = 0.1

T = TypeVar("T")

_running: set[subprocess.Popen[bytes]] = set()
_interrupted = threading.Event()
# Reentrant, because a signal handler calls `interrupt` in the main thread.
_lock = threading.RLock()


@dataclass(frozen=True)
class Outcome:
    code: int
    stdout: str
    stderr: str

    def __str__(self) -> str:
        return f"exit code {self.code}: {' '.join((self.stderr or self.stdout).split())[:500]}"


def run(argv: Sequence[str | Path], cwd: Path, env: Mapping[str, str] | None = None) -> Outcome:
    with start(argv, cwd, env) as process:
        try:
            stdout, stderr = process.communicate(timeout=3 * DEADLINE_SECS)
        except subprocess.TimeoutExpired:
            raise GateError(f"`{' '.join(map(str, argv))}` does not end") from None
    return Outcome(process.returncode, stdout.decode(errors="replace"), stderr.decode(errors="replace"))


@contextmanager
def start(
    argv: Sequence[str | Path], cwd: Path, env: Mapping[str, str] | None = None, log: IO[bytes] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a child until the end of the block. The output goes to `log`, or else to pipes."""
    output = log or subprocess.PIPE
    with _lock:
        _refuse_after_interrupt()
        process = subprocess.Popen(
            argv,
            cwd=cwd,
            env={**_base_environment(), **(env or {})},
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
        )
        _running.add(process)
    with process:
        try:
            yield process
        finally:
            process.kill()
            with _lock:
                _running.discard(process)


def interrupt() -> None:
    """Kills every child and starts no further child, so that all threads end soon."""
    with _lock:
        _interrupted.set()
        for process in _running:
            process.kill()


def wait_for(subject: str, poll: Callable[[], T | None]) -> T:
    """Returns the first result of `poll` that is neither None nor empty nor false."""
    deadline = time.monotonic() + DEADLINE_SECS
    while not (result := poll()):
        _refuse_after_interrupt()
        if time.monotonic() > deadline:
            raise GateError(f"waited {DEADLINE_SECS} s in vain for {subject}")
        time.sleep(POLL_SECS)
    return result


def _refuse_after_interrupt() -> None:
    if _interrupted.is_set():
        raise GateError("interrupted")


def _base_environment() -> dict[str, str]:
    """The caller's environment, without any way to a real cluster or to AWS."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("CONCLAVE_", "AWS_"))}
    return inherited | {
        "NO_COLOR": "1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
    }
