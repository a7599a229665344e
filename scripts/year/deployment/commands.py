"""Further ways to run a command, beside `Client.call`."""

import json
import re

from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError, wait_for

RETRY_PAUSE_SECS = 1


def insist(client: Client, line: str) -> Json:
    """Repeats a command until it succeeds. Only for waiting, and where a guide says to try again."""
    errors = []

    def poll() -> str | None:
        outcome = client.attempt(line)
        errors.append(outcome)
        return outcome.stdout if outcome.code == 0 else None

    try:
        return json.loads(wait_for(f"`conclave {line}` to succeed", poll, pause_secs=RETRY_PAUSE_SECS))
    except HarnessError as error:
        raise HarnessError(f"{error}; last: {errors[-1:]}") from None


def agree(requester: Client, approver: Client, line: str, approval_flags: str = "") -> None:
    """Runs a command that needs a second person."""
    refusal = requester.attempt(line)
    if not (printed := re.search(r"conclave (approval approve \w+)", refusal.stderr)):
        raise HarnessError(f"`conclave {line}` names no command for a second person: {refusal}")
    approver.call(f"{printed[1]} --yes {approval_flags}")
    requester.call(line)


def read_verdict(client: Client, line: str) -> Json:
    """The output of a command that also prints a result if it finds a problem."""
    outcome = client.attempt(line)
    if not outcome.stdout.strip():
        raise HarnessError(f"`conclave {line}` failed with {outcome}")
    return json.loads(outcome.stdout)
