"""Three nodes and HAProxy, with the settings of docs/guides/load-balancer.md, on loopback addresses."""

import csv
import random
import re
import socket
from pathlib import Path

from lib.harness import ports, processes
from lib.harness.client import share_flags
from lib.harness.cluster import ELECTION_TIMEOUTS, Cluster, Node
from lib.harness.waiting import wait_for

GUIDE = Path(__file__).resolve().parents[4] / "docs/guides/load-balancer.md"
GUIDE_NETWORK = "10.0.0."
ROLES = "--role operator --role key-administrator --role key-user --role auditor"


class Site:
    """All processes end when `stack` closes."""

    def __init__(self, stack, binary, haproxy, folder):
        # A network of its own, so that the guide's ports are free.
        self.network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}."
        ports.claim_name(stack, f"conclave-balancer/{self.network}")
        self.balancer, self.folder = f"{self.network}5", folder
        self.cluster = Cluster(stack, binary, folder, ["admin", "founder", "app"])
        self.nodes = [self._create_node(number) for number in (1, 2, 3)]
        self.cluster.start(*self.nodes)
        members = " ".join(f"--member {node.name}={node.peer}" for node in self.nodes)
        founder = self.cluster.client(*self.nodes).as_principal("founder")
        created = founder.call(f"operator init {members} --domain-name local --shares-out shares")
        self.cluster.set_identity(created["domain_id"], created["audit_verifier_key"])
        self.cluster.wait_until_open(*self.nodes)
        founder.call(f"principal create admin {ROLES}")
        founder.call("principal create app --role key-user")
        self.admin = self.cluster.client(*self.nodes)

        (folder / "haproxy.cfg").write_text(self._from_guide("haproxy"))
        # The second file only lets the checks see the state of the servers.
        (folder / "stats.cfg").write_text("global\n    stats socket unix@./stats\n")
        log = stack.enter_context((folder / "haproxy.log").open("wb"))
        argv = [haproxy, "-db", "-f", "haproxy.cfg", "-f", "stats.cfg"]
        self.haproxy = stack.enter_context(processes.start(argv, folder, log=log))
        for node in self.nodes:
            self.wait_for_state(node, "UP")

    def configure(self, node, more=""):
        host = node.api.split(":")[0]
        (node.folder / "conclave.toml").write_text(
            'data_dir = "data"\ncache_dir = "cache"\nstart_code_file = "start-code"\nworker_threads = 1\n'
            + self._from_guide("toml").replace(f"{self.network}11:", f"{host}:")
            + f'[api]\nlisten = "{node.api}"\n[peer]\nlisten = "{node.peer}"\n'
            + f'[tls]\nca = "../pki/ca.pem"\ncert = "{node.name}.pem"\nkey = "{node.name}.key"\n'
            + f"[drill]\npause_secs = 0\n[raft]\n{ELECTION_TIMEOUTS}{more}"
        )

    def restart(self, node):
        """Sends SIGTERM, starts and unseals the node, and waits until HAProxy uses the node again."""
        process = node.process
        node.stop()
        assert process.returncode == 0, f"{node.name} has ended with {process.returncode}"
        self.cluster.start(node)
        unseal = f"operator unseal {share_flags('shares')}"
        wait_for(f"{node.name} to take the shares", lambda: self.cluster.client(node).attempt(unseal).code == 0)
        self.cluster.wait_until_open(*self.nodes)
        self.wait_for_state(node, "UP")

    def wait_for_state(self, node, state):
        """`state` is UP, DOWN, or NOLB for a server that gets no new connections."""
        wait_for(f"HAProxy to see {node.name} as {state}", lambda: self._states(node) == {state})

    def _states(self, node):
        assert self.haproxy.poll() is None, (self.folder / "haproxy.log").read_text()
        with socket.socket(socket.AF_UNIX) as stats:
            if stats.connect_ex(str(self.folder / "stats")) != 0:
                return set()
            stats.sendall(b"show stat\n")
            return {row["status"] for row in csv.DictReader(stats.makefile()) if row["svname"] == node.name}

    def _from_guide(self, language):
        block = re.search(rf"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
        return block.replace(GUIDE_NETWORK, self.network)

    def _create_node(self, number):
        name, host = f"n{number}", f"{self.network}{10 + number}"
        (self.folder / name).mkdir()
        issuer = self.cluster.client().with_env(CONCLAVE_ENDPOINTS=f"https://{host}:7400")
        issuer.call(f"pki issue node {name} --dir pki --out {name} --host {host} --host {self.balancer}")
        api, peer, probe, sigv4 = (f"{host}:{port}" for port in (7400, 7401, 7402, 7443))
        node = Node(name, self.folder / name, api=api, peer=peer, sigv4=sigv4, probe=probe)
        self.configure(node)
        return node
