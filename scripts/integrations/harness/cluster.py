"""A cluster of `conclave dev`, and agents."""

import json
import os
import shutil
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from integrations.harness.processes import Server, Variables, attempt, listens, run, wait_for
from lib.harness.dev import read_variables

# The last agent on each port or socket, with its flags and variables.
_AGENTS: dict[int | str, tuple[Server, str, Variables | None]] = {}


@dataclass
class Node:
    name: str
    # The addresses have the form HOST:PORT.
    api: str
    sigv4: str | None
    config: Path
    # None while the node is down.
    pid: int | None

    def listens(self) -> bool:
        return listens(int(self.api.rpartition(":")[2]))

    def start(self) -> Server:
        """Starts the node, which stays sealed."""
        server = Server(self.name, f"conclave server --config {self.config}")
        self.pid = server.process.pid
        server.wait_until(self.listens)
        return server


class Cluster:
    """A cluster in the folder `demo`, as in the guides. The lane's environment gets the principal with all roles."""

    def __init__(self, flags: str = "", sections: str = "") -> None:
        """`flags` are for `conclave dev`, and `sections` are for the configuration of every node."""
        self.folder = Path("demo").resolve()
        self.ca = str(self.folder / "pki/ca.pem")
        if sections:
            Path("sections.toml").write_text(sections)
            flags += " --node-config sections.toml"
        dev = Server("dev", f"conclave dev --dir demo {flags}")
        dev.wait_until(lambda: "ready" in dev.output().splitlines())
        os.environ.update(read_variables(self.folder))
        self.nodes = [
            Node(node["id"], node["api"], node.get("sigv4"), Path(node["config"]), node["pid"])
            for node in json.loads((self.folder / "cluster.json").read_text())["nodes"]
        ]
        self.shares = sorted((self.folder / "operator-shares").iterdir())
        # The flags with enough operator shares for any approval.
        self.share_flags = " ".join(f"--share-file {file}" for file in self.shares[:3])

    def leader(self) -> Node:
        name = wait_for("a leader", lambda: _status().get("leader"))
        return next(node for node in self.nodes if node.name == name)

    def kill(self, node: Node) -> None:
        assert node.pid, f"{node.name} is already down"
        os.kill(node.pid, signal.SIGKILL)
        node.pid = None
        wait_for(f"the end of {node.name}", lambda: not node.listens())

    def restart(self, node: Node, sections: str = "") -> None:
        """Kills a running node, appends `sections` to its configuration, and starts and unseals the node."""
        if node.pid:
            self.kill(node)
        node.config.write_text(f"{node.config.read_text()}\n{sections}")
        server = node.start()
        endpoint = f"--endpoints https://{node.api}"
        run(f"conclave operator unseal {endpoint} {self.share_flags}")
        server.wait_until(lambda: _status(endpoint).get("has_quorum"))

    def wipe_and_restore(self, location: str, backup: str) -> None:
        """The first node then serves alone, from the backup with this id."""
        self.wipe()
        self.restore(f"{location} --backup {backup}")

    def wipe(self) -> None:
        """Kills all nodes that have data, and deletes it."""
        for node in self.nodes:
            if (node.config.parent / "data").exists():
                self.kill(node)
                shutil.rmtree(node.config.parent / "data")

    def restore(self, arguments: str) -> Any:
        """Restores and opens the first node, and returns the report."""
        node = self.nodes[0]
        report = conclave(f"backup restore {arguments} --config {node.config} --yes {self.share_flags}")
        node.start()
        run(f"conclave recover finish --endpoints https://{node.api} {self.share_flags}")
        return report

    def create_principal(self, name: str, *roles: str, statements: object = None) -> dict[str, str]:
        """Returns the variables to act as the principal. With `statements`, the principal gets a role of its name."""
        if statements:
            Path(f"{name}.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
            run(f"conclave role create {name} --policy {name}.json")
            roles += (name,)
        run(f"conclave pki issue client {name} --dir {self.folder}/pki --days 7")
        run(f"conclave principal create {name} {' '.join(f'--role {role}' for role in roles)}")
        return variables_of(name)


def variables_of(principal: str) -> dict[str, str]:
    """The variables to act as a principal of the lane's cluster."""
    files = Path("demo/pki").resolve() / principal
    return {"CONCLAVE_CLIENT_CERT": f"{files}.pem", "CONCLAVE_CLIENT_KEY": f"{files}.key"}


def conclave(arguments: str, env: Variables | None = None) -> Any:
    """Returns the JSON output of a command that must succeed."""
    return json.loads(run(f"conclave {arguments} --output json", env))


def audit(filters: str = "", env: Variables | None = None) -> list[Any]:
    """Returns the entries of `conclave audit list`."""
    listing = conclave(f"audit list {filters}", env)
    assert not listing["truncated"], f"more audit entries match `{filters}`; add --limit"
    return list(listing["entries"])


def start_agent(flags: str, address: int | str, env: Variables | None = None) -> Server:
    """Starts an agent, and waits for its port or its socket."""
    agent = Server("agent", f"conclave agent {flags}", env)
    agent.wait_until(lambda: listens(address))
    _AGENTS[address] = (agent, flags, env)
    return agent


def restart_agent(address: int | str) -> Server:
    """Stops the last agent on this port or socket, and starts it with the same flags."""
    agent, flags, env = _AGENTS[address]
    assert agent.stop() == 0
    return start_agent(flags, address, env)


def start_aws_agent(env: Variables | None = None, port: int = 7480) -> dict[str, str]:
    """Starts an agent for AWS clients, and returns the variables of these clients."""
    file = Path(f"agent-{port}.credentials")
    start_agent(f"--listen 127.0.0.1:{port} --credentials-file {file}", port, env)
    settings = [line.partition("=") for line in file.read_text().splitlines() if line.startswith("aws_")]
    return {name.strip().upper(): value.strip() for name, _, value in settings} | {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_REGION": "local",
        "AWS_DEFAULT_REGION": "local",
    }


def _status(flags: str = "") -> Any:
    return json.loads(attempt(f"conclave status --output json {flags}").stdout or "{}")
