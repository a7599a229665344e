"""The weeks after the year, as in docs/guides/revive-a-key.md and customer-keys.md.

Two keys have waited for their deletion through all disasters. The share holders revive one, and the cluster erases the
other. The clocks jump by days, which ends the clients' certificates, so no step can follow.
"""

import time
from base64 import b64decode

from lib.harness.client import Json
from lib.harness.clock import Clock
from lib.harness.waiting import wait_for
from year.deployment.commands import insist, read_verdict
from year.deployment.domain import ARCHIVE, BACKUPS, LONG_TIMEOUT
from year.deployment.setup import DOOMED_PLAINTEXT, DoomedKey
from year.history import Mark, Phase, select
from year.judge.promises import Promise, require
from year.steps.context import Context

# Each jump brings one scheduled backup, and the erasure waits until all older ones have expired.
JUMP_SECS = 8 * 3_600
# After each jump, the nodes have so long for their sweeps.
WORK_SECS = 30
# All nodes make a backup when they start after a long time. These backups must still have the keys.
LEAD_SECS = 30
# A recovered domain destroys no key for so long.
RECOVERY_GRACE_SECS = 7 * 86_400
# Includes the time from a loss to its recovery.
DESTRUCTION_SECS_MAX = 240


def revive_and_erase(context: Context) -> None:
    deployment = context.deployment
    context.load.stop()
    deployment.agent.kill()
    revived, erased = deployment.doomed_keys
    losses = [mark.time for mark in select(context.history.events(), Mark) if mark.phase == Phase.LOST]
    due = max(erased.deletion_ms / 1_000, max(losses, default=0) + RECOVERY_GRACE_SECS)
    _restart_at(context, int(due) - LEAD_SECS)

    def are_destroyed() -> bool:
        return all(context.eu.admin.attempt(f"key tombstone {it.key_id}").code == 0 for it in (revived, erased))

    wait_for("the destructions", are_destroyed, DESTRUCTION_SECS_MAX, pause_secs=2)

    deployment.open_safes()
    _revive(context, revived)
    # The control for the search below.
    context.eu.admin.call(_describe_revival(context, erased, "--dry-run"))
    deployment.close_safes()

    _check_receipt(context, _wait_for_erasure(context, erased))
    deployment.open_safes()
    searched = read_verdict(context.eu.admin, _describe_revival(context, erased, "--dry-run"))["journal"]
    if searched["not_found"] != [erased.key_id] or searched["problems"]:
        require(Promise.ERASURE, [f"the repository may still have the erased key: {searched}"])
    refusal = context.eu.admin.attempt(f"decrypt --in {erased.ciphertext_file}")
    if refusal.code == 0 or "destroyed" not in refusal.stderr:
        require(Promise.ERASURE, [f"a decryption does not say that the key is destroyed: {refusal}"])
    _check_plaintext(context, revived)
    if not read_verdict(context.eu.admin, f"audit verify --audit-archive {ARCHIVE} {LONG_TIMEOUT}")["verified"]:
        require(Promise.AUDIT, ["the log does not verify after the erasure"])


def _restart_at(context: Context, unix_secs: int) -> Clock:
    """An open node would hold a clock that jumps so far."""
    domains = (context.eu, context.us)
    for node in (node for domain in domains for node in domain.nodes.values()):
        node.stop()
    clock = Clock.starting_at(unix_secs)
    for domain in domains:
        domain.cluster.set_clock(clock)
        domain.cluster.start(*domain.nodes.values())
    context.deployment.settle()
    return clock


def _describe_revival(context: Context, key: DoomedKey, flag: str) -> str:
    return f"backup import-keys {BACKUPS} --key {key.key_id} {flag} {context.eu.all_shares}"


def _revive(context: Context, key: DoomedKey) -> None:
    admin = context.eu.admin
    if admin.attempt(f"decrypt --in {key.ciphertext_file}").code == 0:
        require(Promise.ERASURE, [f"the destroyed key {key.key_id} decrypts"])
    # The guide says to try again while the key's records are still being deleted.
    insist(admin, _describe_revival(context, key, "--yes"))
    insist(admin, f"key enable {key.key_id}")
    _check_plaintext(context, key)
    context.note("a destroyed key is revived")


def _check_plaintext(context: Context, key: DoomedKey) -> None:
    plaintext = b64decode(insist(context.eu.admin, f"decrypt --in {key.ciphertext_file}")["plaintext"])
    if plaintext != DOOMED_PLAINTEXT:
        require(Promise.CIPHERTEXTS, [f"the revived key {key.key_id} decrypts to another plaintext"])


def _wait_for_erasure(context: Context, key: DoomedKey) -> Json:
    """Returns the tombstone. A recovery moves the announced date, but only as far as the destruction."""

    def read_tombstone() -> Json:
        return context.eu.admin.call(f"key tombstone {key.key_id}")

    def work_until(deadline: float) -> None:
        wait_for("the sweeps", lambda: read_tombstone()["erased_ms"] or time.monotonic() > deadline, pause_secs=2)

    destroyed_ms = read_tombstone()["destroyed_ms"]
    promised_ms = destroyed_ms + key.erased_by_ms - key.deletion_ms
    now = context.eu.admin.clock.now()
    work_until(time.monotonic() + WORK_SECS)
    while not (tombstone := read_tombstone())["erased_ms"] and now + JUMP_SECS < promised_ms / 1_000:
        now = _restart_at(context, int(now + JUMP_SECS)).now()
        work_until(time.monotonic() + WORK_SECS)
    if not tombstone["erased_ms"] or tombstone["erased_ms"] > promised_ms:
        require(Promise.ERASURE, [f"the key is not erased by {promised_ms}: {tombstone}"])
    context.note(f"a key is erased {(tombstone['erased_ms'] - destroyed_ms) / 3.6e6:.0f} hours after its destruction")
    return tombstone


def _check_receipt(context: Context, tombstone: Json) -> None:
    admin = context.eu.admin
    admin.call(f"audit receipt --request-id {tombstone['erasure_request_id']} --out receipt.json")
    receipt = admin.without_certificate().call("audit verify-receipt --in receipt.json")
    found = (receipt["action"], receipt["resources"], sorted(receipt["erasure"]["members"]))
    if found != ("EraseKey", [tombstone["arn"]], sorted(context.eu.nodes)):
        require(Promise.ERASURE, [f"the receipt does not prove the erasure on all members: {receipt}"])
    context.note(f"its receipt lists these copies outside: {receipt['erasure']['outside']}")
