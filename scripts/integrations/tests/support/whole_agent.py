"""One agent with all protocols, and a client for each."""

import configparser
import os
import shlex
import socket
import ssl
import subprocess
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import DEADLINE_SECS, attempt, listens, wait_for
from integrations.tests.kmip.agent import PORT, get

from lib.harness.tls import create_certificate
from lib.harness.web import send

CLIENTS = frozenset({"aws", "storage", "retired", "transit", "kubernetes", "pkcs11"})
LOG = Path("agent.log")
NOTIFY_SOCKET = "/run/notify"
TRANSIT_PORT = 8100


class WholeAgent:
    """The KMIP clients `storage` and `retired` have their pins in the directory `pins`."""

    def __init__(self) -> None:
        self.cluster = Cluster("--nodes 1")
        key = conclave("key create")["key_id"]
        conclave("key create --alias signer --spec ECC_NIST_P256 --usage SIGN_VERIFY")
        stored_keys = {"Effect": "Allow", "Action": "kms:*StoredKey*", "Resource": "*"}
        os.environ.update(self.cluster.create_principal("all", "key-administrator", "key-user", statements=stored_keys))
        self._stored_key = conclave(f"stored-key create {key} --name disk")["stored_key_id"]
        for directory in ("pins", "sockets"):
            Path(directory).mkdir()
        for name in ("kmip-server", "transit", "storage", "retired"):
            create_certificate(name)
        for name in ("storage.pem", "retired.pem"):
            Path("pins", name).write_text(Path(name).read_text())
        self.command = f"""conclave agent --listen 127.0.0.1:7480 --credentials-file credentials
            --kubernetes-socket sockets/kms --kubernetes-key {key} --pkcs11-socket pkcs11.sock --pkcs11-key signer
            --kmip-listen 127.0.0.1:{PORT} --kmip-key {key} --kmip-tls-cert kmip-server.pem
            --kmip-tls-key kmip-server.key --kmip-client pins/storage.pem --kmip-client pins/retired.pem
            --transit-listen 127.0.0.1:{TRANSIT_PORT} --transit-token-file token
            --transit-tls-cert transit.pem --transit-tls-key transit.key"""
        self._systemd = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._systemd.bind(NOTIFY_SOCKET)
        self._systemd.settimeout(DEADLINE_SECS)

    def start(self, output: Path = LOG) -> None:
        """Returns when the agent has told systemd that it is ready."""
        command = ["env", f"NOTIFY_SOCKET={NOTIFY_SOCKET}", *shlex.split(self.command)]
        with output.open("wb") as file:
            self._process = subprocess.Popen(command, stdout=file, stderr=file)
        assert self._systemd.recv(100).strip() == b"READY=1"

    def stop(self) -> None:
        self._process.terminate()
        assert self._process.wait(DEADLINE_SECS) == 0

    def hand_out_secrets(self) -> None:
        """Gives the clients the present token and access key."""
        self._token = Path("token").read_text().strip()
        credentials = configparser.ConfigParser()
        credentials.read("credentials")
        self._access_key = ":".join(credentials["default"].values())

    def refused_clients(self) -> set[str]:
        return {client for client in CLIENTS if not self.serves(client)}

    def serves(self, client: str) -> bool:
        """Of the two sockets, tells only whether they take a connection."""
        try:
            match client:
                case "aws":
                    signing = f"--aws-sigv4 aws:amz:local:kms --user {self._access_key}"
                    request = "-H 'X-Amz-Target: TrentService.ListKeys' -H 'Content-Type: application/x-amz-json-1.1'"
                    return attempt(f"curl -f {signing} {request} -d {{}} http://127.0.0.1:7480/").returncode == 0
                case "transit":
                    url = f"https://127.0.0.1:{TRANSIT_PORT}/v1/transit/random"
                    return send("POST", url, {}, {"X-Vault-Token": self._token}, "transit.pem").status == 200
                case "kubernetes":
                    return listens("sockets/kms")
                case "pkcs11":
                    return listens("pkcs11.sock")
                case _:
                    return isinstance(get(self._stored_key, client), bytes)
        except (ssl.SSLError, ConnectionError):
            return False


def await_lines(*texts: str) -> None:
    wait_for(f"{texts} in {LOG}", lambda: all(text in LOG.read_text() for text in texts))
