"""KMIP's Get through the agent and three nodes, as Ceph sends it for every read. The long tier has real clients."""

import ssl
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave, restart_agent
from integrations.harness.processes import attempt, ok, refused, run
from integrations.tests.kmip.agent import PARENT, PORT, get, start_kmip_agent

from lib.harness.tls import create_certificate

ITEM_NOT_FOUND = 0x01
PERMISSION_DENIED = 0x0C


def main() -> None:
    cluster = Cluster()
    principal = start_kmip_agent(cluster)
    uid = conclave(f"stored-key create {PARENT} --name invoices", principal)["stored_key_id"]
    value = get(uid)
    assert isinstance(value, bytes) and any(value), value
    assert get(conclave(f"key describe {PARENT}")["key_id"]) == ITEM_NOT_FOUND
    ok("Get finds a stored key, but not its parent")

    create_certificate("stranger")
    try:
        answer = get(uid, "stranger")
    except (ssl.SSLError, ConnectionError):
        answer = None
    assert answer is None, "the agent has answered an unpinned certificate"
    assert len(audit("--action GetStoredKey")) == 2
    ok("an unpinned certificate gets no answer, and causes no call")

    run(f"conclave key disable {PARENT}")
    assert get(uid) == PERMISSION_DENIED
    run(f"conclave key enable {PARENT}")
    run(f"conclave key rotate {PARENT}")
    cluster.kill(cluster.leader())
    assert get(uid) == value
    ok("a disabled parent cuts the client off, and the value outlives a rotation and the leader")

    check_messages(principal, uid)
    agent = restart_agent(PORT)
    agent.wait_until(lambda: "cannot be used now" in agent.output())
    assert get(uid) in (ITEM_NOT_FOUND, PERMISSION_DENIED)
    ok("the agent starts again while its parent awaits deletion")


def check_messages(principal: dict[str, str], uid: str) -> None:
    warnings = [line for line in Path("agent.log").read_text().splitlines() if PARENT in line]
    assert len(warnings) == 1 and "name the parent by arn:" in warnings[0], warnings
    files = "--kmip-tls-cert kmip-server.pem --kmip-tls-key kmip-server.key --kmip-client kmip-client.pem"
    agent = f"conclave agent --check --kmip-listen 127.0.0.1:0 {files} --kmip-key alias/absent"
    # The agent's own principal would get a denial, because it may not learn which other keys exist.
    refused(agent, "cannot serve KMIP with alias/absent: NotFoundException")
    ok("an alias as the parent gets a warning, and a missing parent fails the check")

    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=client -keyout unused.key"
    Path("both.pem").write_text(run(request) + "\n" + run(request))
    refused(f"{agent} --kmip-client both.pem", "only the first certificate in both.pem is pinned")
    ok("the second certificate of a pin is not ignored in silence")

    undelete = f"conclave stored-key undelete {PARENT} --id {uid}"
    assert "--deactivate" not in refused(undelete, "nothing to bring back", principal)
    destroy = f"stored-key destroy {PARENT} --id {uid} --deactivate"
    assert "was last read at" in attempt(f"conclave {destroy}", principal).stderr
    run(f"{undelete} --activate", principal)
    assert conclave(f"stored-key describe {PARENT} --name invoices")["state"] == "active"
    assert conclave(destroy, principal)["last_read_ms"]
    refused(f"conclave stored-key describe {PARENT} --name invoices --output json", '"NotFoundException"')
    refused(f"conclave stored-key create {PARENT} --name ''", "the value is empty", principal)
    conclave(f"stored-key create {PARENT} --name invoices", principal)
    refused(undelete, "--new-name", principal)
    deletion = attempt(f"conclave key schedule-deletion {PARENT} --days 7")
    assert deletion.returncode == 0 and "deleted with 1 stored key;" in deletion.stderr, deletion
    ok("refusals name the next step, and a deletion counts the stored keys")
