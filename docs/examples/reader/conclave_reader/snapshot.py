"""Records, and the snapshot that holds them ("Records", "Snapshot", and the state digest in "Commands")."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from .crypto import sha256
from .encoding import MIB, Cursor, Message, read_frames, u32, u64
from .errors import UnsupportedError, require

ITEM_BYTES_MAX = 4 * MIB


class Kind(IntEnum):
    SHARE_EPOCH = 4
    OPERATOR_KEY = 6
    DOMAIN_KEYS = 7
    SHARE_PROOFS = 9
    BACKUPS = 10
    AUDIT_CURSORS = 11
    ERASURE = 18
    KEY = 64
    TOMBSTONE = 70

    def record_id(self, suffix: bytes = bytes(16)) -> bytes:
        return bytes([self]) + suffix


class Item(IntEnum):
    """The field numbers of SnapshotItem."""

    HEADER = 1
    RECORD = 2
    SESSION = 3
    IDEMPOTENCY_KEY = 4
    TRAILER = 5
    CHILD_SET = 6
    COUNTER = 7


@dataclass(frozen=True)
class Record:
    blob: bytes
    parent: bytes  # empty if the record has none


Records: TypeAlias = dict[bytes, Record]


@dataclass(frozen=True)
class Snapshot:
    domain_id: bytes
    log_index: int
    audit_size: int
    audit_head: bytes
    audit_frontier: list[bytes]
    records: Records


def public_record(records: Records, kind: Kind) -> Message:
    require(kind.record_id() in records, f"the backup has no record of kind {kind.value}")
    return Message(records[kind.record_id()].blob)


def identity_key(records: Records) -> bytes:
    """Returns the public half of the domain's newest identity key."""
    return public_record(records, Kind.OPERATOR_KEY).blob(12)[-32:]


def parse_snapshot(data: bytes) -> Snapshot:
    require(sha256(data[:-32]) == data[-32:], "the hash at the end of the snapshot is wrong")
    frames = list(read_frames(Cursor(data[:-32]), ITEM_BYTES_MAX))
    require(len(frames) >= 2 and frames[0].has(Item.HEADER), "the snapshot has no header")
    header = frames[0].message(Item.HEADER)
    if header.integer(1) != 1:
        raise UnsupportedError("snapshots of another format than 1")
    require(frames[-1].message(Item.TRAILER).integer(1) == len(frames) - 1, "the trailer has a wrong count of items")

    items = [frame.message(Item.RECORD) for frame in frames if frame.has(Item.RECORD)]
    child_sets = [frame.message(Item.CHILD_SET) for frame in frames if frame.has(Item.CHILD_SET)]
    counters = [frame.message(Item.COUNTER) for frame in frames if frame.has(Item.COUNTER)]
    records = {item.blob(1): Record(blob=item.blob(2), parent=item.blob(3)) for item in items}
    require(all(len(record_id) == 17 for record_id in records), "a record id does not have 17 bytes")
    require(len(records) == len(items) == header.integer(10), "the header has a wrong count of records")
    digest = _state_digest(items, child_sets)
    if counters:
        leaves = map(_counter_leaf, counters)
        digest = sha256(b"conclave/store/state/v3", digest, _hash_buckets("counters-bucket", "counters", leaves))
    require(digest == header.blob(9), "the records do not match the state digest")
    return Snapshot(
        domain_id=header.blob(2),
        log_index=header.integer(3),
        audit_size=header.integer(6),
        audit_head=header.blob(7),
        audit_frontier=header.blobs(8),
        records=records,
    )


def _state_digest(records: list[Message], child_sets: list[Message]) -> bytes:
    blobs = [record.blob(1) + sha256(record.blob(2)) for record in records]
    state = _hash_buckets("bucket", "state", blobs)

    parents = []
    uses = []
    children: Counter[bytes] = Counter()
    for record in records:
        record_id = record.blob(1)
        if parent := record.blob(3):
            parents.append(record_id + parent)
            children[parent + record_id[:1]] += 1
        if record.has(4):
            use = record.message(4)
            uses.append(record_id + u64(use.integer(1)) + u32(use.integer(2, bits=32)) + u64(use.integer(3)))
    if not parents and not uses:
        return state

    chains = []
    for child_set in child_sets:
        parent_and_kind = child_set.message(1).blob(1) + bytes([child_set.message(1).integer(2, bits=8)])
        chains.append(parent_and_kind + u32(children[parent_and_kind]) + child_set.blob(2))
    return sha256(
        b"conclave/store/state/v2",
        state,
        _hash_buckets("parents-bucket", "parents", parents),
        _hash_buckets("chains-bucket", "chains", chains),
        _hash_buckets("uses-bucket", "uses", uses),
    )


def _counter_leaf(counter: Message) -> bytes:
    counts = counter.packed_integers(3)
    require(len(counts) == 14 and max(counts) < 2**32, "a counter does not have 14 counts of 32 bits")
    group, limit = counter.message(1).blob(1), counter.message(1).integer(2)
    return b"".join([b"\0", group, u64(limit), u64(counter.integer(2)), *map(u32, counts)])


def _hash_buckets(bucket_label: str, root_label: str, leaves: Iterable[bytes]) -> bytes:
    buckets: defaultdict[int, list[bytes]] = defaultdict(list)
    for leaf in sorted(leaves):
        buckets[int.from_bytes(leaf[:3]) >> 4].append(leaf)
    label = f"conclave/store/{bucket_label}/v1".encode()
    hashes = [u32(number) + sha256(label, *bucket) for number, bucket in buckets.items()]
    return sha256(f"conclave/store/{root_label}/v1".encode(), *hashes)
