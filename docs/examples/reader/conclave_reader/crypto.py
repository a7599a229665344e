"""The primitives of "Sealing" and "Keys and labels"."""

import hashlib

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PrivateKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.cmac import CMAC
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from .errors import ReaderError, require


class DecryptionError(ReaderError):
    """An authentication tag is wrong. The cause can be the key, the associated data or the ciphertext."""

    def __init__(self) -> None:
        super().__init__("the authentication tag is wrong")


def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()


def derive(key: bytes, *info: bytes) -> bytes:
    return HKDFExpand(SHA256(), 32, b"".join(info)).derive(key)


def verify_signature(public_key: bytes, signature: bytes, message: bytes) -> None:
    try:
        Ed25519PublicKey.from_public_bytes(public_key).verify(signature, message)
    except InvalidSignature:
        raise ReaderError("the signature is invalid") from None


def decrypt_gcm(key: bytes, iv: bytes, ciphertext: bytes, aad: bytes) -> bytes:
    try:
        return AESGCM(key).decrypt(iv, ciphertext, aad)
    except InvalidTag:
        raise DecryptionError from None


def decrypt_xaes(key: bytes, message: bytes, aad: bytes) -> bytes:
    """Decrypts an AEAD message. XAES-256-GCM derives a key from the first half of the nonce, with AES-CMAC."""
    require(len(key) == 32, "an encryption key does not have 32 bytes")
    require(len(message) >= 24 + 16, "the encrypted message is too short")
    message_key = b""
    for counter in (1, 2):
        cmac = CMAC(AES(key))
        cmac.update(counter.to_bytes(2) + b"X\0" + message[:12])
        message_key += cmac.finalize()
    return decrypt_gcm(message_key, message[12:24], message[24:], aad)


class XWingKey:
    """A hybrid recovery key. X-Wing expands its seed into an ML-KEM-768 seed and an X25519 scalar."""

    def __init__(self, seed: bytes) -> None:
        expanded = hashlib.shake_256(seed).digest(96)
        mlkem = MLKEM768PrivateKey.from_seed_bytes(expanded[:64])
        x25519 = X25519PrivateKey.from_private_bytes(expanded[64:])
        self.public_key = mlkem.public_key().public_bytes_raw() + x25519.public_key().public_bytes_raw()
        self._private_key = hpke.MLKEM768X25519PrivateKey(mlkem, x25519)

    def decrypt(self, message: bytes, info: bytes) -> bytes:
        suite = hpke.Suite(hpke.KEM.MLKEM768_X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
        try:
            return suite.decrypt(message, self._private_key, info)
        except InvalidTag:
            raise DecryptionError from None
