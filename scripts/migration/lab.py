"""Runs one binary's nodes and commands in a folder, under a clock that the script sets."""

import http.client
import json
import os
import select
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lib.harness import processes, tls, waiting
from lib.harness.ports import listens

FIXTURE = Path("crates/migrate/tests/format-1.tar.gz").absolute()
# No outgoing connection takes a port of this address.
HOST = "127.0.91.1"
DAY = 86_400
WAIT_SECONDS = 60
POLL_SECONDS = 0.05

Json = dict[str, Any]


def wait_for(what: str, condition: Callable[[], object]) -> None:
    waiting.wait_for(what, condition, WAIT_SECONDS, POLL_SECONDS)


def share_flags(files: list[Path]) -> list[str | Path]:
    return [word for file in files for word in ("--share-file", file)]


class Lab:
    """The folder has `pki`, and a subfolder for each node."""

    def __init__(self, binary: str, faketime: str, folder: Path) -> None:
        self.binary, self.folder = binary, folder
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        self.ports: dict[str, tuple[int, int]] = {}
        self.endpoint = ""
        self.connections: dict[tuple[str, str], http.client.HTTPSConnection] = {}
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("CONCLAVE_")} | {
            "HOME": str(folder),
            "LD_PRELOAD": faketime,
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def set_clock(self, seconds: float) -> None:
        """The clock of the processes that start from now on runs on from this Unix time."""
        self.env["FAKETIME"] = f"{round(seconds - time.time()):+}"

    def configure(self, name: str, settings: str = "", data_dir: str = "data") -> Path:
        with socket.create_server((HOST, 0)) as first, socket.create_server((HOST, 0)) as second:
            api, peer = self.ports[name] = first.getsockname()[1], second.getsockname()[1]
        config = self.folder / name / "conclave.toml"
        config.parent.mkdir(exist_ok=True)
        config.write_text(
            f'data_dir = "{data_dir}"\n{settings}\n[api]\nlisten = "{HOST}:{api}"\n[peer]\nlisten = "{HOST}:{peer}"\n'
            f'[tls]\nca = "../pki/ca.pem"\ncert = "../pki/{name}.pem"\nkey = "../pki/{name}.key"\n'
        )
        return config

    def start(self, name: str) -> None:
        """Starts a node, and makes the node the endpoint."""
        log_path = self.folder / name / "log"
        with log_path.open("ab") as log:
            command = [self.binary, "server", "--config", str(self.folder / name / "conclave.toml")]
            node = self.nodes[name] = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)
        self.endpoint = name
        port = self.ports[name][0]
        processes.wait_while_running(name, node, log_path, lambda: listens(port, HOST), WAIT_SECONDS, POLL_SECONDS)

    def kill(self) -> None:
        for node in self.nodes.values():
            node.kill()
        for node in self.nodes.values():
            node.wait()
        for connection in self.connections.values():
            connection.close()
        self.nodes, self.connections = {}, {}

    def attempt(self, principal: str | None, *words: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a command. Without a principal, the command gets no endpoint and no certificate."""
        env, pki = dict(self.env), self.folder / "pki"
        if principal:
            env["CONCLAVE_ENDPOINTS"] = f"https://{HOST}:{self.ports[self.endpoint][0]}"
            env["CONCLAVE_CA_CERT"] = str(pki / "ca.pem")
            env["CONCLAVE_CLIENT_CERT"] = str(pki / f"{principal}.pem")
            env["CONCLAVE_CLIENT_KEY"] = str(pki / f"{principal}.key")
        command = [self.binary, *map(str, words)]
        return subprocess.run(
            command, env=env, cwd=self.folder, input="", capture_output=True, text=True, timeout=120, check=False
        )

    def run(self, principal: str | None, *words: str | Path) -> Json:
        done = self.attempt(principal, "--output", "json", *words)
        if done.returncode != 0:
            raise RuntimeError(f"{words} failed with {done.returncode}: {done.stderr}")
        result: Json = json.loads(done.stdout)
        return result

    def connect(self, principal: str) -> http.client.HTTPSConnection:
        """Reuses a connection, unless the node has closed it."""
        kept = self.connections.get((self.endpoint, principal))
        if kept and kept.sock and not select.select([kept.sock], [], [], 0)[0]:
            return kept
        pki = self.folder / "pki"
        context = tls.client_context(pki / "ca.pem", pki / f"{principal}.pem", pki / f"{principal}.key")
        # This script keeps the real clock.
        context.verify_flags |= tls.VERIFY_WITHOUT_DATES
        port = self.ports[self.endpoint][0]
        connection = http.client.HTTPSConnection(HOST, port, context=context, timeout=WAIT_SECONDS)
        self.connections[self.endpoint, principal] = connection
        return connection

    def send(self, principal: str, operation: str, request: Json) -> http.client.HTTPSConnection:
        connection = self.connect(principal)
        headers = {"X-Amz-Target": f"TrentService.{operation}", "Content-Type": "application/x-amz-json-1.1"}
        connection.request("POST", "/", json.dumps(request).encode(), headers)
        return connection

    def call(self, principal: str, operation: str, request: Json) -> Json:
        """Calls the AWS protocol. An error has the member `__type`."""
        response: Json = json.loads(self.send(principal, operation, request).getresponse().read() or "{}")
        return response

    def kms(self, operation: str, **request: object) -> Json:
        """A call by `admin` that must succeed."""
        response = self.call("admin", operation, request)
        if "__type" in response:
            raise RuntimeError(f"{operation} {request}: {response}")
        return response
