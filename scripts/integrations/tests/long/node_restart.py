"""A node starts although every optional file that its configuration names is unusable."""

import shutil
import ssl
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import attempt, ok, refused, wait_for
from integrations.tests.support import xks


def main() -> None:
    xks.issue_certificate()
    here = Path.cwd()
    sections = f"""{xks.listener_section(xks.PORTS[0])}
        [[audit.files]]
        name = "disk"
        dir = "{here}/events"
        [[audit.syslog]]
        name = "siem"
        address = "127.0.0.1:6514"
        ca = "{here}/xks.pem"
        cert = "{here}/xks.pem"
        key = "{here}/xks.key"
        """
    cluster = Cluster("--nodes 1", sections)
    node = cluster.nodes[0]
    store = xks.KeyStore.create(None, conclave("key create")["key_id"])
    encrypted = store.encrypt(b"a data key")

    Path("xks.pem").rename("xks.pem.away")
    wait_for("the finding", lambda: "xks.cert and xks.key" in attempt("conclave doctor").stdout)
    assert store.decrypt(encrypted) == b"a data key"
    refused(f"conclave server --check --config {node.config}", "xks.cert and xks.key")
    ok("a running node keeps its XKS certificate, and `doctor` and the check name the file")

    events = Path("events")
    wait_for("the first events", events.exists)
    cluster.kill(node)
    shutil.rmtree(events)
    events.write_text("no directory")
    node.config.write_text(f'join_token = "/run/deleted-token"\n{node.config.read_text()}')
    cluster.restart(node)
    key = conclave("key create")["key_id"]
    assert not shakes_hands()
    wait_for("the finding", lambda: "refuses all connections" in attempt("conclave doctor").stdout)
    ok("the node starts without its XKS certificate, its audit targets and its join token; only the XKS port refuses")

    Path("xks.pem.away").rename("xks.pem")
    events.unlink()
    wait_for("the XKS listener", shakes_hands)
    assert store.decrypt(encrypted) == b"a data key"
    wait_for("the event", lambda: any(key in file.read_text() for file in events.glob("*")))
    ok("the repairs take effect without a restart")


def shakes_hands() -> bool:
    """Whether the XKS port presents any certificate."""
    try:
        return bool(ssl.get_server_certificate(("127.0.0.1", xks.PORTS[0])))
    except (ssl.SSLError, ConnectionError):
        return False
