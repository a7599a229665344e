"""The agent's binary protocols: Kubernetes KMS v2, PKCS#11 and KMIP."""

import os
from contextlib import chdir
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

import grpc
from compatibility.protocols import kubernetes
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from lib.harness import kmip, tls
from lib.harness.waiting import HarnessError
from year.clients.protocol import TIMEOUT_SECS, Ciphertext, RefusedError, UnavailableError
from year.deployment import agent

# The module has no complete type annotations, so mypy must not follow the import.
p11 = import_module("integrations.tests.support.pkcs11_library")

# The agent answers after its own timeout.
ANSWER_SECS = 3 * TIMEOUT_SECS
CKZ_DATA_SPECIFIED = 1
NONCE_BYTES = 12


@dataclass(frozen=True)
class Kubernetes:
    key: str

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        return Ciphertext(self.key, self._call("Encrypt", plaintext, b"uid"))

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        return self._call("Decrypt", ciphertext.content[1], b"uid", ciphertext.content[2])[1]

    def _call(self, method: str, *fields: bytes) -> dict[int, bytes]:
        # A kept channel would back off for long after a restart of the agent.
        options = [("grpc.default_authority", "localhost")]
        with grpc.insecure_channel(f"unix://{agent.KUBERNETES_SOCKET}", options) as channel:
            code, response = kubernetes.attempt(channel, method, fields) or (grpc.StatusCode.UNAVAILABLE, {})
        if code in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.CANCELLED):
            raise UnavailableError(code.name)
        if code != grpc.StatusCode.OK:
            raise RefusedError(code.name)
        return response


class Pkcs11:
    """Keeps one session for the whole scenario, like a web server."""

    def __init__(self, folder: Path, library: Path, key: str) -> None:
        (folder / "bin").mkdir()
        (folder / "bin" / p11.LIBRARY).symlink_to(library)
        with chdir(folder):
            loaded = p11.Library()
        (slot,) = loaded.slots().values()
        self._session = p11.Session(loaded, slot)
        self._key = key
        public_key = serialization.load_der_public_key(self._session.attribute(p11.CKA_PUBLIC_KEY_INFO))
        if not isinstance(public_key, rsa.RSAPublicKey):
            raise HarnessError("the token has no RSA key")
        self._public_key = public_key

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        """The public key needs no cluster, so a first decryption is the acknowledgement."""
        oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
        ciphertext = Ciphertext(self._key, self._public_key.encrypt(plaintext, oaep))
        self.decrypt(ciphertext)
        return ciphertext

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        mechanism = p11.field(p11.CKM_RSA_PKCS_OAEP, *p11.HASHES["sha256"], CKZ_DATA_SPECIFIED, 0, 0)
        try:
            return bytes(self._session.decrypt(mechanism, ciphertext.content))
        except p11.Pkcs11Error as error:
            raise (UnavailableError if error.code == p11.Result.DEVICE_ERROR else RefusedError)(error) from None


class Kmip:
    """Creates a stored key for each plaintext and encrypts by itself, like a storage system."""

    def __init__(self, folder: Path) -> None:
        client = folder / agent.KMIP_CLIENT
        self._tls = tls.client_context(folder / f"{agent.KMIP_SERVER}.pem", f"{client}.pem", f"{client}.key")

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        stored_key = self._call(kmip.encode_create())[kmip.UNIQUE_IDENTIFIER].decode()
        nonce = os.urandom(NONCE_BYTES)
        return Ciphertext(stored_key, (nonce, self._fetch(stored_key).encrypt(nonce, plaintext, None)))

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        """Returns nothing if the stored key has other bytes now."""
        nonce, sealed = ciphertext.content
        try:
            return self._fetch(ciphertext.key).decrypt(nonce, sealed, None)
        except InvalidTag:
            return b""

    def _fetch(self, stored_key: str) -> AESGCM:
        return AESGCM(self._call(kmip.encode_get(stored_key))[kmip.KEY_MATERIAL])

    def _call(self, request: bytes) -> dict[int, bytes]:
        try:
            response = kmip.exchange(agent.KMIP_ADDRESS, self._tls, request, ANSWER_SECS)
        except OSError as error:
            raise UnavailableError(repr(error)) from None
        values = dict(kmip.decode_values(response))
        if any(values[kmip.RESULT_STATUS]):
            is_outage = int.from_bytes(values[kmip.RESULT_REASON]) == kmip.GENERAL_FAILURE
            raise (UnavailableError if is_outage else RefusedError)(values.get(kmip.RESULT_MESSAGE, b"").decode())
        return values
