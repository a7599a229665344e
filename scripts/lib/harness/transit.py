"""The transit API of `conclave agent` and of Vault."""

import secrets
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from lib.harness import ports, processes, web
from lib.harness.client import Client, Json
from lib.harness.waiting import DEADLINE_SECS, HarnessError

SUCCESSES = (HTTPStatus.OK, HTTPStatus.NO_CONTENT)


@dataclass(frozen=True)
class Transit:
    url: str
    token: str

    def variables(self) -> dict[str, str]:
        return {"VAULT_ADDR": self.url, "VAULT_TOKEN": self.token}

    def send(self, method: str, path: str, body: object = None) -> web.Response:
        """`path` follows /v1/."""
        return web.send(method, f"{self.url}/v1/{path}", body, {"X-Vault-Token": self.token})

    def read(self, path: str) -> Json:
        """Returns the `data` of a call that must succeed. `path` follows /v1/transit/."""
        return _read_data(path, self.send("GET", f"transit/{path}"))

    def write(self, path: str, **fields: object) -> Json:
        """Like `read`, for a POST."""
        return _read_data(path, self.send("POST", f"transit/{path}", fields))

    def dev_server_flags(self) -> str:
        """The flags with which Vault or OpenBao runs in memory at this URL, with this root token."""
        address = self.url.removeprefix("http://")
        return f"-dev -dev-no-store-token -dev-listen-address {address} -dev-root-token-id {self.token}"

    def mount_engine(self) -> bool:
        """Returns whether Vault or OpenBao has mounted the engine `transit`."""
        return self.send("POST", "sys/mounts/transit", {"type": "transit"}).status == HTTPStatus.NO_CONTENT


def start_agent(stack: ExitStack, client: Client) -> Transit:
    """Runs an agent with the client's certificate until `stack` closes."""
    address = ports.claim_address(stack)
    transit = Transit(f"http://{address}", secrets.token_hex(16))
    name = f"agent-{address.rpartition(':')[2]}"
    client.write(f"{name}.token", transit.token)
    flags = f"--transit-listen {address} --transit-token-file {name}.token --renew never"
    argv = [str(client.binary), "agent", "--timeout", str(DEADLINE_SECS), *flags.split()]
    _serve(stack, transit, argv, client.cwd / f"{name}.log", client.env | client.clock.env)
    return transit


def start_vault(stack: ExitStack, vault: Path, folder: Path) -> Transit:
    """Runs Vault in memory until `stack` closes."""
    transit = Transit(f"http://{ports.claim_address(stack)}", secrets.token_hex(16))
    _serve(stack, transit, [str(vault), "server", *transit.dev_server_flags().split()], folder / "vault.log", {})
    if not transit.mount_engine():
        raise HarnessError(f"Vault has not mounted the transit engine; see {folder}/vault.log")
    return transit


def _serve(stack: ExitStack, transit: Transit, argv: Sequence[str], log_path: Path, env: dict[str, str]) -> None:
    with log_path.open("wb") as log:
        process = stack.enter_context(processes.start(argv, log_path.parent, env, log))

    def accepts_token() -> bool:
        try:
            return transit.send("GET", "auth/token/lookup-self").status in SUCCESSES
        except ConnectionError:
            return False

    processes.wait_while_running(f"the transit API of `{' '.join(argv[:2])}`", process, log_path, accepts_token)


def _read_data(path: str, response: web.Response) -> Json:
    if response.status not in SUCCESSES:
        raise HarnessError(f"{path}: {response.status} {response.body[:1000]!r}")
    return response.json()["data"] if response.body else None
