"""A mount hangs for all nodes at once, as in docs/reference/neighbours.md."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from lib.harness.waiting import wait_for
from year.clients.load import RETRY_PAUSE_SECS
from year.clients.rights import Right
from year.deployment.setup import wait_until_enabled
from year.deployment.storage import FileServer
from year.history import Phase, Verdict
from year.judge.promises import Promise, require
from year.steps.context import Context
from year.steps.volume import fill_segment

# Longer than an election on a busy machine. A node that waits for its mount never answers.
SILENCE_SECS_MAX = 30
# A node reports a call after 10 s, but makes some calls only once a minute.
REPORT_SECS_MAX = 180
# More than the window of the audit log.
SEGMENTS_DURING_HANG = 2


def hang_backups(context: Context) -> None:
    """A new key waits for the journal, and is ready once the server is back."""
    admin = context.eu.admin
    with _hanging(context, context.eu.backup_server):
        key = admin.call("key create")["key_id"]
        # The KMIP client creates a key for each plaintext.
        context.load.encrypt_with_all(without=["kmip"])
        if (state := admin.call(f"key describe {key}")["state"]) != "Creating":
            require(Promise.CIPHERTEXTS, [f"the key {key}, which the journal cannot have saved, is {state}"])
    wait_until_enabled(admin, key)
    wait_for("the journal to catch up", lambda: admin.call("backup journal status")["all_saved"], pause_secs=1)


def hang_archive(context: Context) -> None:
    """The log outgrows its window, and shrinks again once the server is back."""
    admin = context.eu.admin
    with _hanging(context, context.eu.archive_server):
        before = admin.call("audit status")
        for _ in range(SEGMENTS_DURING_HANG):
            fill_segment(context)
        context.load.encrypt_with_all()
        if (first := admin.call("audit status")["first"]) != before["first"]:
            require(Promise.AUDIT, [f"the entries before {first} were trimmed while the archive hung"])
    wait_for("the trim", lambda: admin.call("audit status")["first"] > before["size"], pause_secs=1)


@contextmanager
def _hanging(context: Context, server: FileServer) -> Iterator[None]:
    """Each node must keep serving, `doctor` must name the mount, and a key must still be disabled."""
    witness = context.rights.give("key")

    def find_report() -> str | None:
        require(Promise.NEIGHBOURS, _find_silent_nodes(context, witness))
        printed = context.eu.admin.attempt(f"doctor --timeout {SILENCE_SECS_MAX}").stdout
        problems = json.loads(printed)["problems"] if printed else []
        messages = (it["message"] for it in problems if it["code"] == "neighbour-hanging")
        return next((message for message in messages if str(server.mount_point) in message), None)

    with server.hanging():
        report = wait_for(f"doctor to name {server.mount_point}", find_report, REPORT_SECS_MAX, pause_secs=1)
        context.note(f"doctor says: {report}", Phase.FAULT)
        require(Promise.NEIGHBOURS, _find_silent_nodes(context, witness))
        context.rights.revoke(witness)
        yield


def _find_silent_nodes(context: Context, witness: Right) -> Iterator[str]:
    for node in context.eu.serving:
        probe = partial(context.rights.probe, witness, node)
        deadline = time.monotonic() + SILENCE_SECS_MAX
        while (answer := probe()).verdict != Verdict.OK and time.monotonic() < deadline:
            time.sleep(RETRY_PAUSE_SECS)
        if answer.verdict != Verdict.OK:
            yield f"{node} has not encrypted for {SILENCE_SECS_MAX} s: {answer.value}"
