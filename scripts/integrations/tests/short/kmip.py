"""KMIP's Get through the agent and three nodes, as Ceph sends it for every read. The long tier has real clients."""

import socket
import ssl

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import DEADLINE_SECS, ok, run
from integrations.tests.kmip.agent import PARENT, PORT, create_certificate, start_kmip_agent

from lib.harness.kmip import encode_get

# The tag, the type and the length of two fields of a response.
KEY_MATERIAL = bytes.fromhex("420043 08 00000020")
RESULT_REASON = bytes.fromhex("42007e 05 00000004")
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


def get(uid: str, client: str = "kmip-client") -> bytes | int:
    """Returns the bytes of an AES-256 key, or the result reason."""
    tls = ssl.create_default_context(cafile="kmip-server.pem")
    tls.load_cert_chain(f"{client}.pem", f"{client}.key")
    connection = socket.create_connection(("127.0.0.1", PORT), DEADLINE_SECS)
    with tls.wrap_socket(connection, server_hostname="127.0.0.1") as stream, stream.makefile("rb") as reader:
        stream.sendall(encode_get(uid))
        if not (header := reader.read(8)):
            raise ConnectionError("the agent has closed the connection")
        response = reader.read(int.from_bytes(header[4:]))
    if KEY_MATERIAL in response:
        return response.partition(KEY_MATERIAL)[2][:32]
    return int.from_bytes(response.partition(RESULT_REASON)[2][:4])
