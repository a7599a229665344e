"""Requests that wait for a second person."""

from compatibility.report import GateError
from lib.harness.client import Client, Json


def open_request(requester: Client, line: str) -> str:
    """Runs a command that needs an approval. Returns the id of its new approval request."""
    before = _list_ids(requester)
    outcome = requester.attempt(line)
    opened = _list_ids(requester) - before
    if len(opened) != 1:
        raise GateError(f"`conclave {line}` has opened {len(opened)} approval requests, and ended with {outcome}")
    return opened.pop()


def approve_request(requester: Client, approver: Client, line: str, *fingerprints: str) -> None:
    """Afterwards, `line` succeeds once. A token for people needs the `fingerprints` of their keys."""
    flags = "".join(f" --fingerprint {fingerprint}" for fingerprint in fingerprints)
    approver.call(f"approval approve {open_request(requester, line)} --yes{flags}")


def call_with_approval(requester: Client, approver: Client, line: str, *fingerprints: str) -> Json:
    approve_request(requester, approver, line, *fingerprints)
    return requester.call(line)


def _list_ids(client: Client) -> set[str]:
    return {request["id"] for request in client.call("approval list")["requests"]}
