"""One agent that serves five protocols, and renews its own certificate."""

import itertools
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from compatibility.serving import start_serving

from lib.harness import processes
from lib.harness.waiting import HarnessError
from year.deployment.domain import Domain

PRINCIPAL = "agent"
AWS_ADDRESS = "127.0.0.1:7480"
TRANSIT_ADDRESS = "127.0.0.1:8200"
KMIP_HOST = "127.0.0.1"
KMIP_PORT = 5696
# The default of the PKCS#11 library. The scenario has its own /run.
PKCS11_SOCKET = Path("/run/conclave-agent/pkcs11.sock")
KUBERNETES_SOCKET = PKCS11_SOCKET.with_name("kms.sock")
# The files in the folder of the domain.
CREDENTIALS_FILE = "agent.credentials"
TOKEN_FILE = "transit.token"
KMIP_SERVER = "kmip-server"
KMIP_CLIENT = "kmip-client"
TIMEOUT_SECS = 10


class Agent:
    """Each start has its own log, agent-NUMBER.log."""

    def __init__(self, stack: ExitStack, domain: Domain, keys: Mapping[str, str]) -> None:
        self._domain = domain
        self._process = stack.enter_context(ExitStack())
        self._starts = itertools.count(1)
        self._flags = f"""--timeout {TIMEOUT_SECS} --listen {AWS_ADDRESS} --credentials-file {CREDENTIALS_FILE}
            --transit-listen {TRANSIT_ADDRESS} --transit-token-file {TOKEN_FILE}
            --kubernetes-socket {KUBERNETES_SOCKET} --kubernetes-key {keys["kubernetes"]}
            --pkcs11-socket {PKCS11_SOCKET} --pkcs11-key oaep
            --kmip-listen {KMIP_HOST}:{KMIP_PORT} --kmip-key {keys["kmip"]} --kmip-client {KMIP_CLIENT}.pem
            --kmip-tls-cert {KMIP_SERVER}.pem --kmip-tls-key {KMIP_SERVER}.key"""
        PKCS11_SOCKET.parent.mkdir()
        for name in (KMIP_SERVER, KMIP_CLIENT):
            _create_certificate(domain.folder, name)

    def start(self) -> None:
        client = self._domain.application(PRINCIPAL)
        start_serving(self._process, client, f"agent-{next(self._starts)}", f"agent {self._flags}")

    def kill(self) -> None:
        self._process.close()


def _create_certificate(folder: Path, name: str) -> None:
    """Writes NAME.pem, which is self-signed, and NAME.key."""
    key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
    line = f"openssl req -x509 {key} -subj /CN={name} -addext subjectAltName=IP:{KMIP_HOST} -out {name}.pem"
    if (outcome := processes.run(line.split(), folder)).code != 0:
        raise HarnessError(f"openssl failed with {outcome}")
