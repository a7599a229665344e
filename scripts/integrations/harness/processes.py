"""Runs commands and servers in the lane's folder, and waits for conditions."""

import os
import shlex
import signal
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from lib.harness import processes, waiting
from lib.harness.ports import listens as listens  # noqa: PLC0414 - the lanes import it from here
from lib.harness.waiting import POLL_SECS, T

REPOSITORY = Path(__file__).resolve().parents[3]
# Only a stuck process reaches the deadline, even on a loaded machine.
DEADLINE_SECS = 300

# Changes to the lane's environment. None removes a variable.
Variables = Mapping[str, str | None]


def ok(claim: str) -> None:
    """Reports what the assertions before the call have shown."""
    print(f"  ok  {claim}")


def attempt(command: str, env: Variables | None = None, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command, which is quoted as for a shell but has no pipes and no variables."""
    return subprocess.run(
        shlex.split(command),
        env=_environment(env),
        input=stdin,
        capture_output=True,
        errors="replace",
        timeout=DEADLINE_SECS,
        check=False,
    )


def run(command: str, env: Variables | None = None, stdin: str = "") -> str:
    """Returns the standard output of a command that must succeed."""
    result = attempt(command, env, stdin)
    assert result.returncode == 0, f"`{command}` exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout


def refused(command: str, reason: str, env: Variables | None = None, stdin: str = "") -> str:
    """Returns the whole output of a command that must fail and print `reason`."""
    result = attempt(command, env, stdin)
    output = result.stdout + result.stderr
    assert result.returncode != 0, f"`{command}` should fail, but succeeded:\n{output}"
    assert reason in output, f"`{command}` failed without `{reason}`:\n{output}"
    return output


def wait_for(subject: str, poll: Callable[[], T | None], pause_secs: float = POLL_SECS) -> T:
    return waiting.wait_for(subject, poll, DEADLINE_SECS, pause_secs)


class Server:
    """A process that runs until `stop` or the end of the lane, and appends its output to NAME.log."""

    def __init__(self, name: str, command: str, env: Variables | None = None) -> None:
        self.name = name
        self._log = Path(f"{name}.log").resolve()
        with self._log.open("ab") as log:
            self._log_offset = log.tell()
            self.process = subprocess.Popen(shlex.split(command), env=_environment(env), stdout=log, stderr=log)

    def output(self) -> str:
        return self._log.read_bytes()[self._log_offset :].decode(errors="replace")

    def wait_until(self, condition: Callable[[], object], pause_secs: float = POLL_SECS) -> None:
        """Waits for `condition`, but fails at once if the process exits."""
        processes.wait_while_running(self.name, self.process, self._log, condition, DEADLINE_SECS, pause_secs)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Returns the exit status."""
        self.process.send_signal(how)
        return self.process.wait(DEADLINE_SECS)


def _environment(changes: Variables | None) -> dict[str, str]:
    return {name: value for name, value in {**os.environ, **(changes or {})}.items() if value is not None}
