"""A client of Vault's transit API, and its three servers: the agent, OpenBao and Vault."""

import secrets
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from integrations.harness.cluster import start_agent
from integrations.harness.processes import Server, Variables, listens
from lib.harness.web import Response, send


@dataclass(frozen=True)
class Transit:
    url: str
    token: str

    def variables(self) -> dict[str, str]:
        return {"VAULT_ADDR": self.url, "VAULT_TOKEN": self.token}

    def send(self, method: str, path: str, body: object = None) -> Response:
        """`path` follows /v1/."""
        return send(method, f"{self.url}/v1/{path}", body, {"X-Vault-Token": self.token})

    def read(self, path: str) -> Any:
        """Returns the `data` of a call that must succeed. `path` follows /v1/transit/."""
        return _data(path, self.send("GET", f"transit/{path}"))

    def write(self, path: str, **fields: object) -> Any:
        """Like `read`, for a POST."""
        return _data(path, self.send("POST", f"transit/{path}", fields))


def start_transit_agent(env: Variables | None = None, port: int = 8100) -> Transit:
    file = Path(f"agent-{port}.token")
    start_agent(f"--transit-listen 127.0.0.1:{port} --transit-token-file {file}", port, env)
    return Transit(f"http://127.0.0.1:{port}", file.read_text().strip())


def start_transit_server(program: str = "bao", port: int = 8200) -> tuple[Server, Transit]:
    """Starts `bao` or `vault` in memory, with the engine `transit`. The client has the root token."""
    client = Transit(f"http://127.0.0.1:{port}", secrets.token_hex(16))
    flags = f"-dev -dev-no-store-token -dev-listen-address 127.0.0.1:{port} -dev-root-token-id {client.token}"
    server = Server(program, f"{program} server {flags}")
    mount = {"type": "transit"}
    server.wait_until(lambda: listens(port) and client.send("POST", "sys/mounts/transit", mount).status == 204)
    return server, client


def encode(data: bytes) -> str:
    return b64encode(data).decode()


def _data(path: str, response: Response) -> Any:
    assert response.status in (200, 204), f"{path}: {response.status} {response.body[:1000]!r}"
    return response.json()["data"] if response.body else None
