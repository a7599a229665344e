"""Starts child processes, and ends each child by its process id."""

import os
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from lib.harness.waiting import DEADLINE_SECS, POLL_SECS, HarnessError, T, interrupted, refuse_after_interrupt, wait_for

LOG_LINES_SHOWN = 5

_running: set[subprocess.Popen[bytes]] = set()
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
            raise HarnessError(f"`{' '.join(map(str, argv))}` does not end") from None
    return Outcome(process.returncode, stdout.decode(errors="replace"), stderr.decode(errors="replace"))


def check_output(argv: Sequence[str | Path], cwd: Path, env: Mapping[str, str] | None = None) -> str:
    """Returns the standard output of a command that must succeed."""
    outcome = run(argv, cwd, env)
    if outcome.code != 0:
        raise HarnessError(f"`{' '.join(map(str, argv))}` failed with {outcome}")
    return outcome.stdout


@contextmanager
def start(
    argv: Sequence[str | Path], cwd: Path, env: Mapping[str, str] | None = None, log: IO[bytes] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a child until the end of the block. The output goes to `log`, or else to pipes."""
    output = log or subprocess.PIPE
    with _lock:
        refuse_after_interrupt()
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
        interrupted.set()
        for process in _running:
            process.kill()


def assert_running(name: str, process: subprocess.Popen[bytes] | None, log: Path) -> None:
    """The error has the end of the process's log."""
    if process is None or process.poll() is not None:
        code = "" if process is None else f" with {process.returncode}"
        lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        raise HarnessError(f"{name} has exited{code}: {' | '.join(lines)}")


def wait_while_running(
    name: str,
    process: subprocess.Popen[bytes] | None,
    log: Path,
    condition: Callable[[], T | None],
    limit_secs: float = DEADLINE_SECS,
    pause_secs: float = POLL_SECS,
) -> T:
    """Like `wait_for`, but fails at once if the process exits."""

    def poll() -> T | None:
        assert_running(name, process, log)
        return condition()

    return wait_for(name, poll, limit_secs, pause_secs)


def _base_environment() -> dict[str, str]:
    """The caller's environment, without any way to a real cluster or to AWS."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name == "CONCLAVE_PLANTED_BUG" or not name.startswith(("CONCLAVE_", "AWS_"))
    }
    return inherited | {
        "NO_COLOR": "1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
    }
