"""Steps for init, unsealing, membership and recovery. These steps stop nodes, and so have a cluster of their own."""

from contextlib import ExitStack
from pathlib import Path

from compatibility.session import routes
from compatibility.session.recorder import MEASUREMENTS, Recorder
from lib.harness.client import share_flags
from lib.harness.cluster import Cluster, Node

SHARES = share_flags("shares", 2)


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, session.client.binary, folder, ["alice"])
        n1, n2, n3 = (cluster.create_node(name) for name in ("n1", "n2", "n3"))
        cluster.start(n1, n2, n3)
        session = session.using(cluster.client(n1, n2))
        members = f"--member n1={n1.peer} --member n2={n2.peer}"
        created = session.step("operator init", f"{members} --domain eu --shares 2-of-3 --shares-out shares")
        cluster.set_identity(created["domain_id"], created["audit_verifier_key"])
        cluster.wait_until_open(n1, n2)
        with session.report.guard("routes"):
            routes.observe_routes(session, "probe", n1.probe)
        _change_members(session, cluster, [n1, n2, n3])
        _seal_and_unseal(session, cluster, n1, n2)
        _recover(session, cluster, n1, n2)


def _change_members(session: Recorder, cluster: Cluster, nodes: list[Node]) -> None:
    n1, n2, n3 = nodes
    session = session.using(cluster.client(*nodes).at(n1.api))
    session.step("node start-code", "--file n3/start-code")
    session.step("node token", f"n4 --out n4.token {SHARES}")
    session.step("operator approve", f"--add-node n3 {share_flags('shares', 1)}")
    session.step("node add", f"n3={n3.peer} {SHARES}", untyped=MEASUREMENTS)
    cluster.wait_until_open(*nodes)
    session.step("node drain", "n3", untyped=["spare_voters"])
    session.step("node undrain", "n3")
    n3.stop()
    cluster.wait_until_open(n1, n2)
    session.step("operator rotate-root")
    session.step("node exclude", "n3")
    successor = cluster.create_node("n3", folder="n3-successor")
    cluster.start(successor)
    replacing = session.using(cluster.client(n1, n2, successor).at(n1.api))
    replacing.step("node replace", f"n3={successor.peer} {SHARES}", untyped=MEASUREMENTS)
    cluster.wait_until_open(n1, n2, successor)
    session.step("node remove", "n3")
    successor.stop()
    cluster.wait_until_open(n1, n2)


def _seal_and_unseal(session: Recorder, cluster: Cluster, n1: Node, n2: Node) -> None:
    both, second = session.using(cluster.client(n1, n2)), session.using(cluster.client(n2))
    second.step("operator seal")
    second.provoke("status without a quorum", "status --timeout 10")
    second.step("operator unseal", share_flags("shares", 1))
    both.step("operator unseal", f"--all {SHARES}", "all")
    cluster.wait_until_open(n1, n2)


def _recover(session: Recorder, cluster: Cluster, n1: Node, n2: Node) -> None:
    session = session.using(cluster.client(n1))
    session.client.call("backup create --to backups")
    n1.stop()
    n2.stop()
    session.step("recover inspect", "--data-dir n1/data")
    recovered, restored = cluster.create_node("n1", folder="recovered"), cluster.create_node("n1", folder="restored")
    session.step("recover begin", f"--data-dir n1/data --config recovered/conclave.toml --hold-clients --yes {SHARES}")
    session.step("backup restore", f"backups --config restored/conclave.toml --yes {SHARES}")
    cluster.start(recovered, restored)
    session.using(cluster.client(recovered)).step("recover finish", SHARES)
    session.using(cluster.client(recovered)).step("recover admit-clients")
    session = session.using(cluster.client(restored))
    session.step("operator recover", SHARES)
    cluster.wait_until_open(restored)
    session.step("operator deal", f"--shares 2-of-3 --shares-out new-shares {SHARES}")
    session.step("operator rotate-domain-key")
    session.step("node set-region", f"n1 --region us {share_flags('new-shares', 2)}")
