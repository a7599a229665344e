"""Steps for the destruction, the erasure and the revival of a key. The node restarts at later times."""

from compatibility.devices import KEY_STORE
from compatibility.fixture.content.erasure import HOUR_SECS, ROUND_SECS
from compatibility.session.members import SHARES
from compatibility.session.recorder import Recorder
from lib.harness.clock import Clock
from lib.harness.cluster import Cluster, Node
from lib.harness.waiting import wait_for


def erase_key(session: Recorder, cluster: Cluster, node: Node) -> None:
    """The node must open by itself."""
    session.step("access set", "--deletion-protection-except shred=yes", "exempting tag")
    session.step("access settings", "", "exempting tag")
    key = session.client.call(f"key create --tag shred=yes --hsm {KEY_STORE}")["key_id"]
    session.client.call("backup create --to backups")
    deletion_secs = session.client.call(f"key schedule-deletion {key} --days 7")["deletion_ms"] // 1000
    tombstone = f"key tombstone {key}"

    def restart_at(unix_secs: int) -> Recorder:
        node.stop()
        cluster.set_clock(Clock.starting_at(unix_secs))
        cluster.start(node)
        cluster.wait_until_open(node)
        return session.using(cluster.client(node))

    destroyed = restart_at(deletion_secs + HOUR_SECS)
    wait_for("the destruction", lambda: destroyed.client.attempt(tombstone).code == 0)
    wait_for("the first sweep", lambda: not destroyed.client.call(tombstone)["unswept_members"])
    destroyed.step("key tombstone", key)

    erased = restart_at(int(destroyed.client.clock.now()) + ROUND_SECS)
    request_id = wait_for("the erasure", lambda: erased.client.call(tombstone)["erasure_request_id"])
    erased.step("key tombstone", key, "erased")
    erased.client.call(f"audit receipt --request-id {request_id} --out receipt.jsonl")
    erased.step("audit verify-receipt", "--in receipt.jsonl", "erasure")
    erased.step("backup import-keys", f"backups --key {key} --yes {SHARES}", "revival")
