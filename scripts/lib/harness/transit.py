"""The transit API of `conclave agent` and of Vault."""

import json
import secrets
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from lib.harness import ports, processes, web
from lib.harness.client import Client, Json
from lib.harness.waiting import DEADLINE_SECS, HarnessError


@dataclass(frozen=True)
class Transit:
    address: str
    token: str

    def send(self, path: str, request: Json = None) -> Json:
        """Posts to `/v1/PATH`, or reads it without a request. Returns the `data`, or `error` with the HTTP status."""
        method = "GET" if request is None else "POST"
        response = web.send(method, f"http://{self.address}/v1/{path}", request, {"x-vault-token": self.token})
        if response.status not in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
            return {"error": response.status, "message": response.text}
        return json.loads(response.body)["data"] if response.body else {}

    def call(self, path: str, **request: Json) -> Json:
        """Posts a request that must succeed."""
        response = self.send(path, request)
        if "error" in response:
            raise HarnessError(f"{path} failed: {response}")
        return response


def start_agent(stack: ExitStack, client: Client) -> Transit:
    """Runs an agent with the client's certificate until `stack` closes."""
    transit = Transit(ports.claim_address(stack), secrets.token_hex(16))
    name = f"agent-{transit.address.rpartition(':')[2]}"
    client.write(f"{name}.token", transit.token)
    flags = f"--transit-listen {transit.address} --transit-token-file {name}.token --renew never"
    argv = [str(client.binary), "agent", "--timeout", str(DEADLINE_SECS), *flags.split()]
    _serve(stack, transit, argv, client.cwd / f"{name}.log", client.env | client.clock.env)
    return transit


def start_vault(stack: ExitStack, vault: Path, folder: Path) -> Transit:
    """Runs Vault in memory until `stack` closes."""
    transit = Transit(ports.claim_address(stack), secrets.token_hex(16))
    flags = f"-dev -dev-no-store-token -dev-listen-address {transit.address} -dev-root-token-id {transit.token}"
    _serve(stack, transit, [str(vault), "server", *flags.split()], folder / "vault.log", {})
    transit.call("sys/mounts/transit", type="transit")
    return transit


def _serve(stack: ExitStack, transit: Transit, argv: Sequence[str], log_path: Path, env: dict[str, str]) -> None:
    with log_path.open("wb") as log:
        process = stack.enter_context(processes.start(argv, log_path.parent, env, log))

    def accepts_token() -> bool:
        try:
            return "error" not in transit.send("auth/token/lookup-self")
        except ConnectionError:
            return False

    processes.wait_while_running(f"the transit API of `{' '.join(argv[:2])}`", process, log_path, accepts_token)
