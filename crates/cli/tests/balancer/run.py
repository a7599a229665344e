"""The checks of scripts/checks/load-balancer: run.py short|long CONCLAVE HAPROXY FOLDER."""

import json
import signal
import socket
import ssl
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from load import Load, connect_from
from site_under_test import Site

LONG_ROUNDS = 3
# The long fault outlasts the timeout of the canary, so HAProxy must cut the connections to the isolated node.
FAULT_SECS = {"short": 5, "long": 15}
BEGAN = time.monotonic()


def say(text):
    print(f"{time.monotonic() - BEGAN:5.1f} s  {text}", flush=True)


def maintain(site, load, restart_drained=False):
    """Drains each node, and then restarts each node. A plain SIGTERM must be enough for the restart."""
    load.wait_for_calls()
    for node in site.nodes:
        site.admin.call(f"node drain {node.name}")
        site.wait_for_state(node, "NOLB")
        load.wait_for_calls()
        if restart_drained:
            site.restart(node)
        else:
            site.admin.call(f"node undrain {node.name}")
            site.wait_for_state(node, "UP")
    for node in site.nodes:
        site.restart(node)
    load.wait_for_calls()


def audit_entries(site, principal):
    entries = site.admin.call(f"audit list --principal {principal} --limit 100000")["entries"]
    return [entry for entry in entries if entry["action"] in ("Encrypt", "Decrypt")]


def addresses(entry):
    """The IP addresses of the client and of the balancer."""
    proxy = next((pair["value"] for pair in entry["parameters"] if pair["name"] == "ProxyAddress"), "")
    return entry["source_address"].split(":")[0], proxy.split(":")[0]


def check_audit_log(site, load, client):
    entries = audit_entries(site, "app")
    assert len(entries) == len(load.successes), f"{len(entries)} entries for {len(load.successes)} calls"
    found = {addresses(entry) for entry in entries}
    assert found == {(client, site.balancer)}, found
    routes = {(entry["node"], bool(entry["access_key_id"])) for entry in entries}
    assert len(routes) == 6, f"not both ports of each node have served: {routes}"
    say(f"all {len(entries)} audit entries have the client {client} and the balancer {site.balancer}")


def completes_handshake(site, address, source, header):
    context = ssl.create_default_context(cafile=site.folder / "pki/ca.pem")
    context.load_cert_chain(site.folder / "n2/n2.pem", site.folder / "n2/n2.key")
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), timeout=60, source_address=(source, 0)) as connection:
        connection.sendall(header)
        try:
            context.wrap_socket(connection, server_hostname=host).close()
        except (ssl.SSLError, ConnectionError):
            return False
    return True


def check_refusals(site, client):
    node, header = site.nodes[0], b"PROXY TCP4 192.0.2.1 192.0.2.2 4711 7400\r\n"
    for address in (node.api, node.sigv4, node.peer):
        assert completes_handshake(site, address, client, b""), address
        assert not completes_handshake(site, address, client, header), address
        is_peer = address == node.peer
        assert completes_handshake(site, address, site.balancer, header) != is_peer, address
        assert completes_handshake(site, address, site.balancer, b"") == is_peer, address
    for port in (7400, 7443):
        assert not completes_handshake(site, f"{site.balancer}:{port}", client, header), port
    log = (node.folder / "log").read_text()
    for cause in ("not in proxy_protocol_from", "without a PROXY header", "on the peer port"):
        assert cause in log, f"the log lacks {cause!r}"
    say("a header from an unlisted address is refused on all ports, and so is a listed address without a header")


def check_drill(site, fault_secs):
    site.admin.call("backup create --to backups")
    outcome = site.admin.attempt(f"drill leader --check --balancer https://{site.nodes[0].sigv4}")
    assert outcome.code != 0 and "through the load balancer" in outcome.stderr, outcome
    url = f"https://{site.balancer}:7400"
    # The check asserts no speed, so the RTO is generous. On a starved machine, a drill ends itself for safety.
    drill = f"drill leader --balancer {url} --baseline 1s --duration {fault_secs}s --rto 60s"
    for attempt in range(3):
        outcome = site.admin.attempt(f"{drill} --report-dir drill-{attempt}")
        reports = list(site.folder.glob(f"drill-{attempt}/*.json"))
        assert reports, outcome
        report = json.loads(reports[0].read_text())
        if report["verdict"] != "interrupted":
            break
        say(f"the drill was interrupted: {report['findings']}")
        site.cluster.wait_until_open(*site.nodes)
    assert (outcome.code, report["verdict"], report["balancer"]) == (0, "succeeded", url), report["findings"]
    assert f"through the load balancer {url}" in reports[0].with_suffix(".html").read_text()
    proxies = {addresses(entry)[1] for entry in audit_entries(site, "admin")}
    assert proxies == {site.balancer}, f"the canary has bypassed the balancer: {proxies}"
    say(f"a drill through the balancer has succeeded, with an RTO of {report['rto_ms']} ms")


def check_control(site, access_key, key_id):
    """Shows that the load notices a failure, and that the grace prevents the failure."""
    for node in site.nodes:
        site.configure(node, '[drain]\ngrace = "0s"\n')
        site.restart(node)
    with Load(site, access_key, key_id) as load:
        maintain(site, load)
    assert load.failures, "no call fails without the grace, so the load proves nothing"
    say(f"control without grace: {len(load.failures)} failed calls, {len(load.successes)} successful")


def main(size, binary, haproxy, folder):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        site = Site(stack, Path(binary), haproxy, Path(folder))
        client = f"{site.network}77"
        connect_from(client)
        key_id = site.admin.call("key create")["key_id"]
        access_key = site.admin.as_principal("app").call("access-key create")
        say("three nodes are up behind HAProxy")
        with Load(site, access_key, key_id) as load:
            for number in range(LONG_ROUNDS if size == "long" else 1):
                maintain(site, load, restart_drained=number == 1)
                say(
                    f"drained and restarted each node: {len(load.failures)} failed calls, {len(load.successes)} successful"
                )
        assert not load.failures, load.failures
        check_audit_log(site, load, client)
        check_refusals(site, client)
        check_drill(site, FAULT_SECS[size])
        if size == "long":
            check_control(site, access_key, key_id)


if __name__ == "__main__":
    main(*sys.argv[1:])
