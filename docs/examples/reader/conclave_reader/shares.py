"""Operator shares, and the operator key that they combine to ("Shares")."""

import base64
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .crypto import derive, sha256
from .encoding import KIB, Message, decode_text, read_file, u64
from .errors import ReaderError, located, require
from .proof import domain_id_of

SHARE_FILE_BYTES_MAX = 4 * KIB
SHARES_MAX = 16


@dataclass(frozen=True)
class Share:
    domain_id: bytes
    generation: int
    threshold: int
    x: int
    y: bytes = field(repr=False)


@dataclass(frozen=True)
class OperatorKey:
    domain_id: bytes  # the permanent id
    generation: int
    public_identity_key: bytes
    secret: bytes = field(repr=False)

    def derive(self, label: bytes) -> bytes:
        return derive(self.secret, label, self.domain_id, u64(self.generation))


def read_share(path: Path) -> Share:
    with located(path):
        line = decode_text(read_file(path, SHARE_FILE_BYTES_MAX), allow_bom=True).strip()
        match = re.fullmatch(r"(conclave-operator-share-1:([A-Za-z0-9_-]{1,165})):([0-9a-f]{8})", line)
        if not match:
            raise ReaderError("expected one line of the form conclave-operator-share-1:<base64url>:<8 hex digits>")
        checked_text, body, check_digits = match.groups()
        require(sha256(checked_text.encode())[:4].hex() == check_digits, "the check digits are wrong; look for a typo")
        require(len(body) % 4 != 1, "the share is not base64url")
        message = Message(base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)))
        share = Share(
            domain_id=message.blob(1),
            generation=message.integer(2),
            threshold=message.integer(3),
            x=message.integer(4),
            y=message.blob(5),
        )
        require(len(share.domain_id) == 16 and len(share.y) == 32, "a field of the share has a wrong length")
        require(1 <= share.x <= SHARES_MAX, "the number of the share is out of range")
        require(1 <= share.threshold <= SHARES_MAX, "the threshold of the share is out of range")
        return share


def combine_generations(shares: Sequence[Share]) -> list[OperatorKey]:
    """Returns an operator key for each generation among the shares, the oldest first."""
    require(len({share.domain_id for share in shares}) == 1, "the shares must all have the same domain")
    keys = []
    for generation in sorted({share.generation for share in shares}):
        with located(f"generation {generation}"):
            keys.append(combine_shares([share for share in shares if share.generation == generation]))
    return keys


def combine_shares(shares: Sequence[Share]) -> OperatorKey:
    """Interpolates all the shares, so a wrong one is noticed even if there are more than enough."""
    sets = {(share.domain_id, share.generation, share.threshold) for share in shares}
    require(len(sets) == 1, "the shares must all have the same domain, generation and threshold")
    domain_id, generation, threshold = sets.pop()
    require(len({share.x for share in shares}) == len(shares), "the same share is given twice")
    require(len(shares) >= threshold, f"too few shares: {len(shares)} given, but {threshold} are needed")

    secret = _interpolate_at_zero(shares)
    identity_seed = derive(secret, b"conclave/identity/v1", u64(generation))
    public_key = Ed25519PrivateKey.from_private_bytes(identity_seed).public_key().public_bytes_raw()
    # Only the first generation has the permanent id as its own. A later one is checked against the backup.
    require(
        generation > 1 or domain_id_of(public_key) == domain_id,
        "the shares do not combine to the key of their domain; at least one of them is wrong",
    )
    return OperatorKey(domain_id, generation, public_key, secret)


def _interpolate_at_zero(shares: Sequence[Share]) -> bytes:
    secret = bytearray(32)
    for share in shares:
        weight = 1
        for other in shares:
            if other.x != share.x:
                weight = _multiply(weight, _multiply(other.x, _invert(other.x ^ share.x)))
        for position, byte in enumerate(share.y):
            secret[position] ^= _multiply(weight, byte)
    return bytes(secret)


def _multiply(left: int, right: int) -> int:
    """Multiplies in GF(256) with the polynomial 0x11b."""
    product = 0
    for bit in range(8):
        product ^= left * (right >> bit & 1)
        left = left << 1 ^ 0x11B * (left >> 7)
    return product


def _invert(element: int) -> int:
    return next(candidate for candidate in range(1, 256) if _multiply(element, candidate) == 1)
