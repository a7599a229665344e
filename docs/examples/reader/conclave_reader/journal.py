"""Brings the records of a snapshot up to date ("Replaying the journal")."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from .crypto import sha256
from .encoding import MIB, Message, read_file
from .errors import UnsupportedError, located, require
from .proof import domain_id_of, verify_proof
from .snapshot import Kind, Record, Records, Snapshot, identity_key

OBJECT_BYTES_MAX = 16 * MIB
JOURNAL_BYTES_MAX = 256 * MIB

_OBJECT_NAME = re.compile(r"([1-9][0-9]*)-([0-9a-f]{64})\.keys")
_KINDS_NOT_ALWAYS_SAVED = (Kind.AUDIT_CURSORS, Kind.ERASURE, Kind.SHARE_PROOFS)
_RECORDS_NOT_ALWAYS_SAVED = (Kind.BACKUPS.record_id(), Kind.BACKUPS.record_id((4).to_bytes(16)))


@dataclass(frozen=True)
class Write:
    record_id: bytes
    record: Record | None  # None deletes it


@dataclass(frozen=True)
class Change:
    """A SavedChange without the two fields in which overlapping objects may differ."""

    log_index: int
    position: int
    entry: bytes = field(repr=False)
    writes: list[Write]
    checksum_before: int
    checksum: int


@dataclass(frozen=True)
class JournalObject:
    path: Path
    identity_keys: list[bytes]  # from that of the snapshot to the one that has signed
    after_index: int
    log_index: int
    changes: list[Change]


@dataclass(frozen=True)
class Replay:
    log_index: int  # that the records have reached
    missing_generation: int | None = None  # of the shares that the later changes need


def replay_journal(directory: Path, snapshot: Snapshot, recovery_ms: int, generation: int) -> Replay:
    """Applies the journal to the snapshot's records, as long as shares up to `generation` can open them.

    A restore keeps what it has replayed before a gap or a damaged object. This example refuses the repository instead.
    """
    records = snapshot.records
    end = snapshot.log_index
    checksum = 0
    for record_id, record in records.items():
        checksum ^= _record_checksum(record_id, record)
    applied: list[Change] = []
    for saved in _read_objects(directory, snapshot, recovery_ms):
        if identity_key(records) not in saved.identity_keys:
            continue  # The shares were replaced, and whoever has the old ones could have signed it.
        with located(saved.path):
            require(saved.after_index <= end, f"an earlier object is missing, after log index {end}")
            overlap = range(max(saved.after_index, snapshot.log_index) + 1, min(saved.log_index, end) + 1)
            if overlap:
                is_equal = _comparable(saved.changes, overlap) == _comparable(applied, overlap)
                require(is_equal, "it contradicts another object with the same log indexes")
            for change in saved.changes:
                if change.log_index > end:
                    if (needed := _generation_needed(change)) > generation:
                        return Replay(change.log_index - 1, needed)
                    checksum = _apply(change, records, checksum)
                    require(identity_key(records) in saved.identity_keys, "the new identity key has not signed it")
                    applied.append(change)
            end = max(end, saved.log_index)
    return Replay(end)


def find_misnamed_objects(directory: Path) -> list[Path]:
    """Returns the `.keys` files that the replay leaves out because of their names ("Backup")."""
    return [
        path for path in _list_files(directory) if path.name.endswith(".keys") and not _OBJECT_NAME.fullmatch(path.name)
    ]


def _list_files(directory: Path) -> list[Path]:
    # `iterdir` reports an unreadable directory, which `glob` would take for an empty one.
    return sorted(directory.iterdir()) if directory.exists() else []


def _read_objects(directory: Path, snapshot: Snapshot, recovery_ms: int) -> list[JournalObject]:
    trusted_id = domain_id_of(identity_key(snapshot.records))
    objects = []
    total_bytes = 0
    for path in _list_files(directory):
        name = _OBJECT_NAME.fullmatch(path.name)
        if not name or int(name[1]) <= snapshot.log_index:
            continue
        with located(path):
            data = read_file(path, OBJECT_BYTES_MAX)
            total_bytes += len(data)
            require(total_bytes <= JOURNAL_BYTES_MAX, f"the journal exceeds the limit of {JOURNAL_BYTES_MAX:,} bytes")
            require(sha256(data).hex() == name[2], "its content does not match the hash in its name")
            signed = Message(data)
            content = signed.message(1)
            if content.integer(4) != recovery_ms:
                continue  # It belongs to another history.
            journal_object = _parse_object(path, content, verify_proof(signed, b"conclave/key-journal/v1", trusted_id))
            require(journal_object.log_index == int(name[1]), "its content does not match the log index in its name")
            objects.append(journal_object)
    return sorted(objects, key=lambda journal_object: journal_object.after_index)


def _parse_object(path: Path, content: Message, identity_keys: list[bytes]) -> JournalObject:
    if content.integer(1) != 2:
        raise UnsupportedError("journal objects of another format than 2")
    after_index = content.integer(12)
    log_index = content.integer(2)
    changes = [_parse_change(change) for change in content.messages(13)]
    revisions = [(change.log_index, change.position) for change in changes]
    require(revisions == sorted(set(revisions)), "its changes are out of order")
    require(all(after_index < change.log_index <= log_index for change in changes), "a change is outside its range")
    return JournalObject(path, identity_keys, after_index, log_index, changes)


def _parse_change(change: Message) -> Change:
    writes = []
    for write in change.messages(2):
        require(len(write.blob(1)) == 17 and write.has(2) != write.has(3), "a write is malformed")
        record = Record(blob=write.blob(2), parent=write.blob(4)) if write.has(2) else None
        writes.append(Write(write.blob(1), record))
    return Change(
        log_index=change.message(1).integer(5),
        position=change.message(1).integer(6),
        entry=change.blob(1),
        writes=writes,
        checksum_before=change.integer(3),
        checksum=change.integer(4),
    )


def _generation_needed(change: Change) -> int:
    """Returns the oldest generation of shares that opens the OperatorKey in this change, or 0 if it writes none."""
    for write in change.writes:
        if write.record_id == Kind.OPERATOR_KEY.record_id() and write.record:
            record = Message(write.record.blob)
            return (record.message(9) if record.has(9) else record).integer(1)
    return 0


def _apply(change: Change, records: Records, checksum: int) -> int:
    require(checksum == change.checksum_before, f"the checksum before log index {change.log_index} is wrong")
    for write in change.writes:
        if write.record_id in records:
            checksum ^= _record_checksum(write.record_id, records.pop(write.record_id))
        if write.record:
            records[write.record_id] = write.record
            checksum ^= _record_checksum(write.record_id, write.record)
    require(checksum == change.checksum, f"the checksum after log index {change.log_index} is wrong")
    return checksum


def _comparable(changes: list[Change], log_indexes: range) -> list[Change]:
    """Selects the changes that every object with these log indexes must have."""
    return [
        change
        for change in changes
        if change.log_index in log_indexes and any(_is_always_saved(write.record_id) for write in change.writes)
    ]


def _is_always_saved(record_id: bytes) -> bool:
    return record_id[0] not in _KINDS_NOT_ALWAYS_SAVED and record_id not in _RECORDS_NOT_ALWAYS_SAVED


def _record_checksum(record_id: bytes, record: Record) -> int:
    if not _is_always_saved(record_id):
        return 0
    return int.from_bytes(sha256(record_id, sha256(record.blob)[:16], record.parent or bytes(17))[:8])
