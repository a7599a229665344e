"""One agent that serves five protocols, and renews its own certificate."""

import itertools
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from lib.harness import tls
from lib.harness.serving import start_serving
from year.deployment.domain import Domain

PRINCIPAL = "agent"
AWS_ADDRESS = "127.0.0.1:7480"
TRANSIT_ADDRESS = "127.0.0.1:8200"
KMIP_ADDRESS = "127.0.0.1:5696"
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
            --kmip-listen {KMIP_ADDRESS} --kmip-key {keys["kmip"]} --kmip-client {KMIP_CLIENT}.pem
            --kmip-tls-cert {KMIP_SERVER}.pem --kmip-tls-key {KMIP_SERVER}.key"""
        PKCS11_SOCKET.parent.mkdir()
        for name in (KMIP_SERVER, KMIP_CLIENT):
            tls.create_certificate(name, domain.folder)

    def start(self) -> None:
        client = self._domain.application(PRINCIPAL)
        start_serving(self._process, client, f"agent-{next(self._starts)}", f"agent {self._flags}")

    def kill(self) -> None:
        self._process.close()
