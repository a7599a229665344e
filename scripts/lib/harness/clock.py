"""Lets child processes run at another time, with libfaketime."""

import time
from dataclasses import dataclass, field
from pathlib import Path

from lib.harness import processes, tools
from lib.harness.waiting import DEADLINE_SECS, HarnessError


@dataclass(frozen=True)
class Clock:
    """The wall clock of a group of processes. The default is the machine's clock."""

    offset_secs: float = 0
    # The variables that give a child this clock.
    env: dict[str, str] = field(default_factory=dict)

    @staticmethod
    def starting_at(unix_secs: int) -> "Clock":
        """A clock that shows `unix_secs` now, and runs on."""
        preload = {"LD_PRELOAD": str(tools.faketime_library()), "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        # A child tells the machine's time, because this process may itself run under libfaketime.
        env = preload | {"FAKETIME": f"{unix_secs - _read_time(preload | {'FAKETIME': '+0'}):+}"}
        shown = _read_time(env)
        if abs(shown - unix_secs) > DEADLINE_SECS:
            raise HarnessError(f"{preload['LD_PRELOAD']} does not set the clock: a child sees {shown}, not {unix_secs}")
        return Clock(shown - time.time(), env)

    def now(self) -> float:
        return time.time() + self.offset_secs


REAL_TIME = Clock()


def _read_time(env: dict[str, str]) -> int:
    return int(processes.run(["date", "+%s"], Path("/"), env).stdout)
