"""The hash chain, the Merkle tree and the signed checkpoints of the audit log ("Audit log")."""

import base64
import re
from collections.abc import Sequence
from dataclasses import dataclass

from .crypto import sha256, verify_signature
from .encoding import u32, u64
from .errors import ReaderError, located, require

_NUMBER = r"0|[1-9][0-9]{0,19}"
_NOTE = re.compile(
    rf"(?P<text>(?P<origin>\S+)\n(?P<size>{_NUMBER})\n(?P<root>\S+)\nhead (?P<head>\S+)\ntime (?P<time>{_NUMBER})\n)"
    r"\n\u2014 (?P=origin) (?P<signature>\S+)\n"
)


@dataclass(frozen=True)
class Step:
    """The fields of an entry that its chain hash covers."""

    index: int
    time_ms: int
    session: int
    sequence: int
    log_index: int
    position: int
    key: int
    commitment: bytes
    ciphertext_sha256: bytes

    def hash_after(self, previous_hash: bytes) -> bytes:
        return sha256(
            b"conclave/audit/step/v1",
            previous_hash,
            *map(u64, (self.index, self.time_ms, self.session, self.sequence, self.log_index)),
            *map(u32, (self.position, self.key)),
            self.commitment,
            self.ciphertext_sha256,
        )


class Chain:
    """A position in the hash chain, which advances over valid entries only."""

    def __init__(self, size: int, head: bytes) -> None:
        self.size = size
        self.head = head
        self._last: Step | None = None

    def append(self, step: Step, claimed_hash: bytes) -> None:
        require(step.index == self.size, f"expected entry {self.size}, but found entry {step.index}")
        require(step.hash_after(self.head) == claimed_hash, f"entry {step.index} does not match its chain hash")
        if last := self._last:
            require(step.time_ms >= last.time_ms, f"entry {step.index} is older than the entry before it")
            is_later = (step.log_index, step.position) > (last.log_index, last.position)
            require(is_later, f"the revision of entry {step.index} does not rise")
        self.size += 1
        self.head = claimed_hash
        self._last = step


class Tree:
    """An RFC 6962 tree that keeps only its frontier: the roots of its perfect subtrees, largest first."""

    def __init__(self, size: int, frontier: list[bytes]) -> None:
        require(len(frontier) == size.bit_count(), f"the frontier does not fit a tree of {size} entries")
        self.size = size
        self.frontier = frontier

    def append(self, chain_hash: bytes) -> None:
        node = sha256(b"\0", chain_hash)
        carries = self.size
        while carries & 1:
            node = sha256(b"\1", self.frontier.pop(), node)
            carries >>= 1
        self.frontier.append(node)
        self.size += 1

    def root(self) -> bytes:
        return root_from_frontier(self.frontier)


def root_from_frontier(frontier: Sequence[bytes]) -> bytes:
    root = frontier[-1] if frontier else sha256()
    for left in reversed(frontier[:-1]):
        root = sha256(b"\1", left, root)
    return root


def root_from_proof(chain_hash: bytes, index: int, size: int, proof: Sequence[bytes]) -> bytes:
    """Follows an RFC 6962 audit path from a leaf upwards."""
    require(index < size, "the checkpoint does not include the entry")
    node = sha256(b"\0", chain_hash)
    siblings = list(proof)
    last = size - 1
    while last > 0:
        # The last node of a level moves up unchanged if it has no sibling.
        if index & 1 or index < last:
            require(len(siblings) > 0, "the proof is too short")
            sibling = siblings.pop(0)
            node = sha256(b"\1", sibling, node) if index & 1 else sha256(b"\1", node, sibling)
        index >>= 1
        last >>= 1
    require(not siblings, "the proof is too long")
    return node


@dataclass(frozen=True)
class Checkpoint:
    size: int
    root: bytes
    head: bytes
    time_ms: int


class AuditKey:
    """A C2SP verifier key ("Checkpoint")."""

    def __init__(self, text: str) -> None:
        self.text = text.strip()
        with located("audit key"):
            match = re.fullmatch(r"([^+\s]+)\+([0-9a-f]{8})\+(\S+)", self.text)
            if not match or not self.text.isprintable():
                raise ReaderError("expected the form <origin>+<8 hex digits>+<base64>")
            self.origin = match[1]
            self.key_id = bytes.fromhex(match[2])
            typed_key = _decode_base64(match[3], 33)
            require(typed_key[0] == 1, "it is not an Ed25519 key")
            require(sha256(self.origin.encode(), b"\n", typed_key)[:4] == self.key_id, "its key id is wrong")
            self.public_key = typed_key[1:]

    def open_checkpoint(self, note: str) -> Checkpoint:
        with located("checkpoint"):
            match = _NOTE.fullmatch(note)
            if not match:
                raise ReaderError("the signed note is malformed")
            signature = _decode_base64(match["signature"], 68)
            require(match["origin"] == self.origin and signature[:4] == self.key_id, "another audit key has signed it")
            verify_signature(self.public_key, signature[4:], match["text"].encode())
            return Checkpoint(
                size=int(match["size"]),
                root=_decode_base64(match["root"], 32),
                head=_decode_base64(match["head"], 32),
                time_ms=int(match["time"]),
            )


def _decode_base64(text: str, length: int) -> bytes:
    try:
        data = base64.b64decode(text, validate=True)
    except ValueError:
        raise ReaderError("a value is not base64") from None
    is_canonical = base64.b64encode(data).decode() == text
    require(is_canonical and len(data) == length, f"a value is not the canonical base64 of {length} bytes")
    return data
