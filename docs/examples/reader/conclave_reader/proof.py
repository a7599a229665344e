"""Signed manifests and journal objects, and their proof of the domain ("Shares")."""

from .crypto import sha256, verify_signature
from .encoding import Message
from .errors import require


def domain_id_of(identity_key: bytes) -> bytes:
    return sha256(b"conclave/domain-id/v1", identity_key)[:16]


def verify_proof(signed: Message, label: bytes, trusted_id: bytes) -> list[bytes]:
    """Checks a SignedBackupManifest or a SignedJournalObject.

    Returns the identity keys from the trusted one to the one that has signed the content.
    """
    proof = signed.blob(2)
    require(len(proof) > 0 and len(proof) % 96 == 0, "the proof of the domain is malformed")
    keys = [proof[offset : offset + 32] for offset in range(0, len(proof), 96)]
    signatures = [proof[offset : offset + 64] for offset in range(32, len(proof), 96)]
    messages = [*(b"conclave/next-identity/v1" + key for key in keys[1:]), label + signed.blob(1)]
    trusted = [position for position, key in enumerate(keys) if domain_id_of(key) == trusted_id]
    require(len(trusted) > 0, "it is not signed by the expected domain")
    for position in range(trusted[-1], len(keys)):
        verify_signature(keys[position], signatures[position], messages[position])
    return keys[trusted[-1] :]
