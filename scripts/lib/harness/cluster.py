"""Nodes that a check configures, starts and unseals, as an operator does."""

import json
import os
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from lib.harness import hsm, ports, processes
from lib.harness.client import Client, Json
from lib.harness.clock import REAL_TIME, Clock
from lib.harness.waiting import DEADLINE_SECS, wait_for

# Released fixtures contain the cluster's name and the fixed ports, so these values never change.
CLUSTER = "compat"
# The fixed ports are below the ports that tests reserve, and below the ephemeral ports.
FIXED_API_PORT = 9_740
FIXED_PEER_PORT = 9_741
# The longest term that `pki init` allows.
CA_DAYS = 7_305
# Longer than the default, so that a loaded machine causes no election in the middle of a procedure.
ELECTION_TIMEOUTS = "election_ms_min = 2000\nelection_ms_max = 3000\n"


@dataclass
class Node:
    name: str
    folder: Path
    api: str
    peer: str
    sigv4: str
    probe: str
    process: subprocess.Popen[bytes] | None = None
    has_hsm: bool = False
    # Further sections of the configuration.
    sections: str = ""
    # The command that runs the binary, such as a profiler.
    launcher: Sequence[str] = ()

    def configure(self, snapshot_entries: int = 20_000) -> None:
        (self.folder / "conclave.toml").write_text(
            'data_dir = "data"\ncache_dir = "cache"\nstart_code_file = "start-code"\n'
            f'zone = "{self.name}"\nworker_threads = 1\n'
            f'[api]\nlisten = "{self.api}"\n[peer]\nlisten = "{self.peer}"\n[sigv4]\nlisten = "{self.sigv4}"\n'
            f'[probe]\nlisten = "{self.probe}"\nmetrics = true\n'
            f'[tls]\nca = "../pki/ca.pem"\ncert = "{self.name}.pem"\nkey = "{self.name}.key"\n'
            f"[raft]\n{ELECTION_TIMEOUTS}snapshot_entries = {snapshot_entries}\n"
            f"{hsm.seal_section() if self.has_hsm else ''}{self.sections}"
        )

    def assert_running(self) -> None:
        processes.assert_running(f"node {self.name}", self.process, self.folder / "log")

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait(DEADLINE_SECS)
            self.process = None


class Cluster:
    """A folder with a CA, and a subfolder for each node. The nodes end when `stack` closes."""

    def __init__(
        self,
        stack: ExitStack,
        binary: Path,
        folder: Path,
        principals: Sequence[str],
        clock: Clock = REAL_TIME,
        days: int = 365,
        has_ca: bool = False,
    ) -> None:
        """The first of `principals` runs the commands of `client`. New certificates are valid for `days`.

        With `has_ca`, the folder already has the CA and the certificates of the principals.
        """
        folder.mkdir(parents=True, exist_ok=True)
        self._stack = stack
        self._base = Client(binary, folder, {"CONCLAVE_CA_CERT": "pki/ca.pem"}, clock).as_principal(principals[0])
        self._days = days
        if has_ca:
            return
        self._base.call(f"pki init --cluster {CLUSTER} --dir pki --days {CA_DAYS}")
        for name in principals:
            self._base.call(f"pki issue client {name} --dir pki --days {days}")

    def set_identity(self, domain_id: str, audit_key: str) -> None:
        self._base = self._base.with_env(CONCLAVE_DOMAIN=domain_id, CONCLAVE_AUDIT_KEY=audit_key)

    def set_clock(self, clock: Clock) -> None:
        """Applies to later commands, and to later starts of nodes."""
        self._base = replace(self._base, clock=clock)

    def client(self, *nodes: Node) -> Client:
        start_codes = ":".join(f"{node.folder.name}/start-code" for node in nodes)
        return self._base.at(*(node.api for node in nodes)).with_env(CONCLAVE_START_CODES=start_codes)

    def create_node(self, name: str, folder: str | None = None, host: str | None = None, region: str = "eu") -> Node:
        """Issues a certificate and writes a configuration. The folder may already have a data directory.

        With `host`, the node has fixed ports on this loopback address, and the caller must prevent collisions.
        """
        folder = folder or name
        (self._base.cwd / folder).mkdir(exist_ok=True)
        hosts = "--host 127.0.0.1" + (f" --host {host}" if host else "")
        self._base.call(f"pki issue node {name} --dir pki --out {folder} {hosts} --region {region} --days {self._days}")
        return self.adopt_node(name, folder, host)

    def adopt_node(self, name: str, folder: str | None = None, host: str | None = None) -> Node:
        """Like `create_node`, for a folder that has the node's certificate."""
        node = Node(
            name=name,
            folder=self._base.cwd / (folder or name),
            api=f"{host}:{FIXED_API_PORT}" if host else ports.claim_address(self._stack),
            peer=f"{host}:{FIXED_PEER_PORT}" if host else ports.claim_address(self._stack),
            sigv4=ports.claim_address(self._stack),
            probe=ports.claim_address(self._stack),
        )
        node.configure()
        return node

    def start(self, *nodes: Node) -> None:
        """Starts the nodes, and waits until each node answers."""
        for node in nodes:
            (node.folder / "start-code").unlink(missing_ok=True)
            argv = [
                *node.launcher,
                str(self._base.binary),
                "server",
                "--die-with-parent",
                str(os.getpid()),
                "--config",
                "conclave.toml",
            ]
            env = self._base.clock.env | (hsm.configure(node.folder) if node.has_hsm else {})
            with (node.folder / "log").open("ab") as log:
                node.process = self._stack.enter_context(processes.start(argv, node.folder, env, log))
        for node in nodes:
            self._wait_until_started(node)

    def wait_until_open(self, *nodes: Node) -> Json:
        """Returns the status, once all of `nodes` serve."""

        def poll() -> Json:
            for node in nodes:
                node.assert_running()
            return settled_status(self.client(*nodes), [node.name for node in nodes])

        return wait_for(f"{', '.join(node.name for node in nodes)} to open", poll)

    def _wait_until_started(self, node: Node) -> None:
        def answers() -> bool:
            node.assert_running()
            has_code = (node.folder / "start-code").exists()
            return has_code and bool(self.client(node).attempt("operator status --timeout 5").stdout)

        wait_for(f"{node.name} to start", answers)


def settled_status(client: Client, names: Sequence[str]) -> Json:
    """The output of `status` if a leader exists and the named nodes serve, else None."""
    outcome = client.attempt("status --timeout 10")
    if outcome.code != 0:
        return None
    status = json.loads(outcome.stdout)
    serving = {node["id"] for node in status["nodes"] if node["state"] == "open" and node["has_quorum"]}
    return status if status["leader"] and serving >= set(names) else None
