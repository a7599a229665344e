"""The gRPC API, through the command line."""

import json
from base64 import b64decode
from collections.abc import Callable
from dataclasses import dataclass

from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError
from year.clients.protocol import TIMEOUT_SECS, Ciphertext, RefusedError, UnavailableError

# No node has accepted the request, the outcome is unknown, or there is no quorum.
OUTAGE_CODES = (3, 4, 6)
RETRYABLE_ERRORS = ("KeyUnavailableException", "ThrottlingException")


def run(client: Client, line: str) -> Json:
    outcome = client.attempt(f"{line} --timeout {TIMEOUT_SECS}")
    if outcome.code == 0:
        return json.loads(outcome.stdout)
    # A signal has ended the command, so the service has decided nothing.
    if outcome.code < 0:
        raise HarnessError(f"`conclave {line}` failed with {outcome}")
    if outcome.code in OUTAGE_CODES or any(f'"{name}"' in outcome.stderr for name in RETRYABLE_ERRORS):
        raise UnavailableError(outcome)
    raise RefusedError(outcome)


@dataclass(frozen=True)
class CommandLine:
    """The two clients may be of different domains. Their domain ids and the key change, so the fields are functions."""

    name: str
    key: Callable[[], str]
    encrypter: Callable[[], Client]
    decrypter: Callable[[], Client]

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        client = self.encrypter()
        key = self.key()
        file = client.cwd / f"{self.name}.out"
        file.unlink(missing_ok=True)
        client.write(f"{self.name}.in", plaintext)
        run(client, f"encrypt {key} --in {self.name}.in --out {file.name}")
        return Ciphertext(key, file.read_bytes())

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        client = self.decrypter()
        client.write(f"{self.name}.in", ciphertext.content)
        return b64decode(run(client, f"decrypt --in {self.name}.in")["plaintext"])
