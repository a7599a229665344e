"""Steps for a key store, limits, the seal `file` and an erasure. They need a token and a clock, and so a node of their own."""

from contextlib import ExitStack
from pathlib import Path

from compatibility import devices
from compatibility.session import erasure, key_stores, limits
from compatibility.session.members import SHARES
from compatibility.session.recorder import Recorder
from lib.harness.cluster import Cluster, Node
from lib.harness.waiting import wait_for

ROLES = "--role operator --role key-administrator --role key-user --role auditor"


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, session.client.binary, folder, ["admin", "founder", limits.PRINCIPAL])
        node = cluster.create_node("n1")
        devices.create_token(folder)
        devices.add_key_store(node)
        cluster.start(node)
        founder = cluster.client(node).as_principal("founder")
        created = founder.call(f"operator init --member n1={node.peer} --domain eu --shares 2-of-3 --shares-out shares")
        cluster.set_identity(created["domain_id"], created["audit_verifier_key"])
        cluster.wait_until_open(node)
        founder.call(f"principal create admin {ROLES}")
        session = session.using(cluster.client(node))
        session.client.write("message", "hello")
        session.run_scenes([*key_stores.SCENES, *limits.SCENES, approved_certificate])
        _change_seal(session, cluster, node)
        erasure.erase_key(session, cluster, node)


def approved_certificate(session: Recorder) -> None:
    client = session.client
    client.call("certificate ca request --out issuing-ca.csr")
    client.call("pki sign-ca --dir pki --request issuing-ca.csr --out issuing-ca.pem")
    client.call(f"certificate ca enable --in issuing-ca.pem --client-lifetime 30d {SHARES}")
    client.call("pki request scraper --dir scraper")
    issue = "client scraper --dir pki --request scraper/scraper.csr --out scraper"
    session.step("pki issue", f"{issue} --save-change scraper.json", "saved change")
    session.step("pki issue", f"{issue} {SHARES}", "approved")
    session.step("certificate list", "--all --principal scraper", "approved")


def _change_seal(session: Recorder, cluster: Cluster, node: Node) -> None:
    """Afterwards, the node opens by itself."""
    node.stop()
    devices.create_seal_key(node)
    devices.add_file_seal(node)
    cluster.start(node)
    session.client.call(f"operator unseal {SHARES}")
    cluster.wait_until_open(node)
    session.step("operator change-seal", f"n1 --to file {SHARES}")
    wait_for("the new seal", lambda: session.client.call("status")["nodes"][0]["seal"] == "file")
