"""Runs checks in the order of the table, and shows their output."""

import select
import signal
import time
from collections.abc import Sequence
from dataclasses import replace

from runner.attempt import Attempt
from runner.check import Check
from runner.results import Results, State

POLL_SECS = 0.1
# Ctrl-C reaches the checks too. They get this long to clean up before the runner sends its own signal.
GRACE_SECS = 3


class Run:
    """Runs the checks that have no valid result. After a failure, the checks that do not need it still run.

    The oldest attempt prints its output as it comes. An attempt beside it prints when its turn comes, so the output
    of two checks never mixes.
    """

    def __init__(self, checks: Sequence[Check], results: Results) -> None:
        self.checks = checks
        self.results = results
        # The state of each check when it ended, or when the run found its result.
        self.states = dict.fromkeys((check.name for check in checks), State.NOT_RUN)
        # The checks whose result comes from an earlier run.
        self.resumed: list[Check] = []
        self._waiting = list(checks)
        self._unshown: list[Attempt] = []
        self._signal = 0
        self._terminate_at: float | None = None

    def execute(self) -> int:
        """Returns the exit code."""
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._interrupt)
        try:
            self._start_checks()
            while running := self._running():
                select.select([attempt.pipe for attempt in running if not attempt.pipe.closed], [], [], POLL_SECS)
                for attempt in running:
                    self._poll(attempt)
                self._show_output()
                if self._terminate_at is not None and time.monotonic() > self._terminate_at:
                    self._terminate_at = None
                    self._terminate()
                self._start_checks()
        finally:
            self._terminate()
        if self._signal:
            return 128 + self._signal
        return int(any(state is not State.PASSED for state in self.states.values()))

    def _running(self) -> list[Attempt]:
        return [attempt for attempt in self._unshown if attempt.is_running]

    def _start_checks(self) -> None:
        ahead = [attempt.check for attempt in self._running()]
        for check in list(self._waiting):
            if self._must_stop():
                return
            if not all(can_run_beside(check, other) for other in ahead):
                ahead.append(check)
                continue
            self._waiting.remove(check)
            if any(self.states[name] is not State.PASSED for name in check.needs):
                continue
            state = self.results.state(check)
            if not check.is_repeated and (state is State.PASSED or state.is_failure):
                self.states[check.name] = state
                self.resumed.append(check)
            else:
                self._unshown.append(Attempt(check, self.results))
                ahead.append(check)

    def _must_stop(self) -> bool:
        has_failed = any(check.is_required and self.states[check.name].is_failure for check in self.checks)
        return has_failed or self._signal != 0

    def _poll(self, attempt: Attempt) -> None:
        if result := attempt.poll():
            if self._signal:
                # A program may answer the signal with any exit code.
                result = replace(result, verdict=State.INTERRUPTED)
            self.states[attempt.check.name] = self.results.finish(attempt.check, result)

    def _show_output(self) -> None:
        while self._unshown:
            self._unshown[0].show()
            if self._unshown[0].is_running:
                return
            self._unshown.pop(0)

    def _interrupt(self, number: int, _frame: object) -> None:
        self._signal = number
        self._terminate_at = time.monotonic() + GRACE_SECS
        # A second signal ends the runner at once.
        signal.signal(number, signal.SIG_DFL)

    def _terminate(self) -> None:
        for attempt in self._running():
            attempt.terminate()


def can_run_beside(check: Check, earlier: Check) -> bool:
    return bool(check.track and earlier.track) and check.track != earlier.track and earlier.name not in check.needs
