"""Starts a node and an agent with all protocols, and calls each protocol."""

from contextlib import ExitStack
from pathlib import Path

from compatibility.protocols import kmip, kubernetes, pkcs11, sts, transit, xks
from compatibility.protocols.calls import Calls
from compatibility.report import Report
from compatibility.surface.facts import Facts
from lib.harness import ports, web
from lib.harness.dev import start_dev
from lib.harness.serving import start_serving
from lib.harness.web import Server


def run_protocols(binary: Path, folder: Path, report: Report) -> Facts:
    facts: Facts = {}
    with ExitStack() as stack:
        xks_address = ports.claim_address(stack)
        # The node's own certificate stands in for the certificate of a public CA.
        sections = f'[xks]\nlisten = "{xks_address}"\ncert = "node.pem"\nkey = "node.key"\n'
        client, description = start_dev(stack, binary, folder, "--nodes 1 --sigv4", sections)
        tls = web.tls_context(client, with_certificate=False)
        with report.guard("protocols, STS"):
            sts.observe(Calls("sts", facts), client, Server(description["nodes"][0]["sigv4"], tls))
        with report.guard("protocols, XKS"):
            xks.observe(Calls("xks", facts), client, Server(xks_address, tls))

        flags = (
            f"--kubernetes-socket {folder}/kms.sock --kubernetes-key {client.call('key create')['key_id']} "
            "--transit-listen 127.0.0.1:0 --transit-token-file transit.token "
            f"--pkcs11-socket {folder}/pkcs11.sock {pkcs11.create_keys(client)}"
        )
        endpoints = start_serving(stack, client, "agent", f"agent {flags}")
        Calls("agent", facts).record("start", "ok", endpoints)
        with report.guard("protocols, KMS v2"):
            kubernetes.observe(Calls("kms-v2", facts), f"unix://{folder}/kms.sock")
        with report.guard("protocols, PKCS#11"):
            pkcs11.observe(Calls("pkcs11", facts), client, folder / "pkcs11.sock")
        server = Server(endpoints["transit_endpoint"].removeprefix("http://"))
        engine = transit.Transit(server, (folder / "transit.token").read_text().strip(), Calls("transit", facts))
        for scene in transit.SCENES:
            with report.guard(f"protocols, transit {scene.__name__}"):
                scene(engine)
        with report.guard("protocols, KMIP"):
            kmip.observe(Calls("kmip", facts), client)
    return facts
