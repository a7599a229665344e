"""The cluster on x86-64 with which each check begins."""

from lib.harness.client import share_flags
from lib.harness.cluster import Cluster, Node

# The principal with all roles.
ADMIN = "alice"
# A second operator.
COLLEAGUE = "bob"
PRINCIPALS = (ADMIN, COLLEAGUE)
SHARES = share_flags("shares", 2)
# Every byte, and the sequences that the text mode of Windows would change.
PLAINTEXT = bytes(range(256)) * 8 + b"\r\n\n\x1a\r"


def start_domain(cluster: Cluster, *names: str) -> list[Node]:
    """Starts and opens the nodes. Creates the key `generated` and the file `plaintext`."""
    nodes = [cluster.create_node(name) for name in names]
    cluster.start(*nodes)
    members = " ".join(f"--member {node.name}={node.peer}" for node in nodes)
    created = cluster.client(*nodes).call(
        f"operator init {members} --domain-name eu --shares 2-of-3 --shares-out shares"
    )
    cluster.set_identity(created["domain_id"], created["audit_verifier_key"])
    cluster.wait_until_open(*nodes)
    admin = cluster.client(*nodes)
    admin.call(f"principal create {COLLEAGUE} --role operator")
    roles = "--role operator --role key-administrator --role key-importer --role key-user --role auditor"
    admin.as_principal(COLLEAGUE).call(f"principal set-roles {ADMIN} {roles}")
    admin.call("key create --alias generated")
    admin.write("plaintext", PLAINTEXT)
    return nodes
