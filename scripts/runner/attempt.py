"""One execution of a check: a shell whose output goes to the check's log."""

import os
import shlex
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from runner.check import Check
from runner.results import Result, Results, State

PRELUDE = "set -euo pipefail; shopt -s inherit_errexit; . scripts/runner/commands.sh"
# A pipe holds no more than this, so one read empties it.
PIPE_BYTES_MAX = 1 << 20


class Attempt:
    def __init__(self, check: Check, results: Results) -> None:
        self.check = check
        self._begun = results.begin(check)
        self.is_running = True
        self._began = time.monotonic()
        self._log = results.log(check)
        self._shown_bytes: int | None = None
        variables = f"check_folder={shlex.quote(str(self._log.parent))} seed={check.seed}"
        # The shell stays in the runner's process group, so Ctrl-C and a kill of the group reach it.
        self._process = subprocess.Popen(
            ["bash", "-c", f"{PRELUDE}; {variables}\n{check.command}", check.name],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert self._process.stdout
        self.pipe = self._process.stdout
        os.set_blocking(self.pipe.fileno(), False)

    def poll(self) -> Result | None:
        """Moves new output to the log. Returns the result once the shell has exited, even if a daemon keeps the pipe."""
        pid, status, usage = os.wait4(self._process.pid, os.WNOHANG)
        if not self.pipe.closed:
            with suppress(BlockingIOError), self._log.open("ab") as log:
                if not log.write(os.read(self.pipe.fileno(), PIPE_BYTES_MAX)):
                    self.pipe.close()
        if pid == 0:
            return None
        self.pipe.close()
        self.is_running = False
        self._process.returncode = os.waitstatus_to_exitcode(status)
        return replace(
            self._begun,
            verdict=State.PASSED if status == 0 else State.FAILED,
            seconds=round(time.monotonic() - self._began),
            processor_seconds=round(usage.ru_utime + usage.ru_stime),
        )

    def show(self) -> None:
        """Prints the output that is not yet shown."""
        if self._shown_bytes is None:
            print(f"\n== {self.check.name} ==", flush=True)
            self._shown_bytes = 0
        with self._log.open("rb") as log:
            log.seek(self._shown_bytes)
            sys.stdout.buffer.write(log.read())
            self._shown_bytes = log.tell()
        sys.stdout.buffer.flush()

    def terminate(self) -> None:
        """Sends SIGTERM to the shell and its descendants."""
        parents = {}
        for file in Path("/proc").glob("[0-9]*/stat"):
            with suppress(OSError):
                parents[int(file.parent.name)] = int(file.read_bytes().rpartition(b")")[2].split()[1])
        family = [self._process.pid]
        for member in family:
            family += [pid for pid, parent in parents.items() if parent == member]
            with suppress(OSError):
                os.kill(member, signal.SIGTERM)
