"""The three servers of Vault's transit API: the agent, OpenBao and Vault."""

import secrets
from pathlib import Path

from integrations.harness.cluster import start_agent
from integrations.harness.processes import Server, Variables, listens
from lib.harness.transit import Transit


def start_transit_agent(env: Variables | None = None, port: int = 8100) -> Transit:
    file = Path(f"agent-{port}.token")
    start_agent(f"--transit-listen 127.0.0.1:{port} --transit-token-file {file}", port, env)
    return Transit(f"http://127.0.0.1:{port}", file.read_text().strip())


def start_transit_server(program: str = "bao", port: int = 8200) -> tuple[Server, Transit]:
    """Starts `bao` or `vault` in memory, with the engine `transit`. The client has the root token."""
    client = Transit(f"http://127.0.0.1:{port}", secrets.token_hex(16))
    server = Server(program, f"{program} server {client.dev_server_flags()}")
    server.wait_until(lambda: listens(port) and client.mount_engine())
    return server, client
