"""What all clients have in common."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from year.history import Verdict

# For one attempt. A silent node must not hold a client up for long.
TIMEOUT_SECS = 10


class RefusedError(Exception):
    """The service has decided against the call."""


class UnavailableError(Exception):
    """The call got no answer, or one that asks for a retry."""


@dataclass(frozen=True)
class Ciphertext:
    # The id of the key or the stored key whose loss would take the ciphertext with it.
    key: str
    # Whatever the client needs to decrypt.
    content: Any


class Cipher(Protocol):
    """Makes one attempt for each call. Serves one thread at a time."""

    def encrypt(self, plaintext: bytes) -> Ciphertext: ...

    def decrypt(self, ciphertext: Ciphertext) -> bytes: ...


@dataclass(frozen=True)
class Answer:
    verdict: Verdict
    # The result of the call, or the text of its error.
    value: Any


def ask(call: Callable[[], object]) -> Answer:
    try:
        return Answer(Verdict.OK, call())
    except RefusedError as error:
        return Answer(Verdict.REFUSED, str(error))
    except UnavailableError as error:
        return Answer(Verdict.UNAVAILABLE, str(error))
