"""Waits for conditions, and ends every wait after an interrupt."""

import threading
import time
from collections.abc import Callable
from typing import TypeVar

# Only a stuck process reaches the deadline, even on a loaded machine.
DEADLINE_SECS = 120
POLL_SECS = 0.1

T = TypeVar("T")

interrupted = threading.Event()


class HarnessError(AssertionError):
    """A check cannot continue. The message is complete without a traceback."""


def wait_for(
    subject: str, poll: Callable[[], T | None], limit_secs: float = DEADLINE_SECS, pause_secs: float = POLL_SECS
) -> T:
    """Returns the first result of `poll` that is neither None nor empty nor false."""
    deadline = time.monotonic() + limit_secs
    while not (result := poll()):
        refuse_after_interrupt()
        if time.monotonic() > deadline:
            raise HarnessError(f"waited {limit_secs} s in vain for {subject}")
        time.sleep(pause_secs)
    return result


def wait_for_value(subject: str, observe: Callable[[], object], wanted: object) -> None:
    """Waits until `observe` returns `wanted`. The error has the last result."""
    last = None

    def matches() -> bool:
        nonlocal last
        last = observe()
        return last == wanted

    try:
        wait_for(subject, matches)
    except HarnessError as error:
        raise HarnessError(f"{error}; last result: {last!r}, wanted: {wanted!r}") from None


def refuse_after_interrupt() -> None:
    if interrupted.is_set():
        raise HarnessError("interrupted")
