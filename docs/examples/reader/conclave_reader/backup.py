"""Verifies a backup of a repository, and returns its records with the journal replayed ("Backup")."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .chain import AuditKey, Chain, Checkpoint, Step, root_from_frontier
from .crypto import sha256
from .encoding import KIB, MIB, Cursor, Message, crc32c, format_time, read_file, read_frames, u32, u64
from .errors import ReaderError, UnsupportedError, located, require
from .journal import Replay, replay_journal
from .proof import domain_id_of, verify_proof
from .shares import OperatorKey
from .snapshot import Kind, Records, Snapshot, identity_key, parse_snapshot, public_record

MANIFEST_LABEL = b"conclave/backup-manifest/v1"
MANIFEST_BYTES_MAX = 4 * MIB
SNAPSHOT_BYTES_MAX = 256 * MIB
SEGMENT_BYTES_MAX = 17 * MIB
AUDIT_FRAME_BYTES_MAX = 65 * KIB


@dataclass(frozen=True)
class Backup:
    id: str
    replay: Replay
    records: Records


@dataclass(frozen=True)
class Segment:
    number: int
    end: int
    head: bytes


@dataclass(frozen=True)
class Manifest:
    domain_id: bytes
    signer: bytes
    generation: int
    recovery_ms: int
    log_index: int
    snapshot_bytes: int
    snapshot_sha256: bytes
    checkpoint: Checkpoint
    audit_first: int
    audit_first_hash: bytes
    segments: list[Segment]


def read_backup(repository: Path, operator_keys: Sequence[OperatorKey], backup_id: str | None = None) -> Backup:
    """Reads the backup with this id, or else the newest of the latest history. The keys come oldest first."""
    backup_id = backup_id or _find_newest_backup(repository / "backups", operator_keys[0].domain_id)
    path = repository / "backups" / f"{backup_id}.manifest"
    with located(path):
        manifest = _read_manifest(path, operator_keys)
    snapshot = _read_snapshot(repository / "snapshots", manifest)
    _verify_audit_log(repository / "audit", manifest)
    replay = replay_journal(repository / "keys", snapshot, manifest.recovery_ms, operator_keys[-1].generation)
    return Backup(backup_id, replay, snapshot.records)


def _find_newest_backup(directory: Path, domain_id: bytes) -> str:
    backups = []
    for path in directory.iterdir():
        if name := re.fullmatch(r"([0-9]{8}T[0-9]{6}Z)-([0-9]+)\.manifest", path.name):
            with located(path):
                signed = Message(read_file(path, MANIFEST_BYTES_MAX))
                content = signed.message(1)
                verify_proof(signed, MANIFEST_LABEL, content.blob(2))
                if content.blob(2) == domain_id:
                    backups.append((content.integer(14), name[1], int(name[2]), path.stem))
    require(len(backups) > 0, f"{directory} has no backup of the domain of these shares")
    return max(backups)[3]


def _read_manifest(path: Path, operator_keys: Sequence[OperatorKey]) -> Manifest:
    signed = Message(read_file(path, MANIFEST_BYTES_MAX))
    content = signed.message(1)
    require(content.blob(2) == operator_keys[0].domain_id, "it names another domain than the shares")
    generation = content.integer(6)
    # An identity key accepts the signatures of later keys, but never those of an earlier one.
    trusted = [key for key in operator_keys if key.generation <= generation]
    if not trusted:
        raise ReaderError(f"it needs the shares of generation {generation}; newer ones cannot authenticate it")
    with located(f"checked with the shares of generation {trusted[-1].generation}"):
        identity_keys = verify_proof(signed, MANIFEST_LABEL, domain_id_of(trusted[-1].public_identity_key))
    if content.integer(1) != 1:
        raise UnsupportedError("manifests of another format than 1")
    if not content.has(14):
        raise UnsupportedError("an old manifest without recovery_ms")
    manifest = Manifest(
        domain_id=content.blob(2),
        signer=identity_keys[-1],
        generation=generation,
        recovery_ms=content.integer(14),
        log_index=content.integer(5),
        snapshot_bytes=content.integer(7),
        snapshot_sha256=content.blob(8),
        checkpoint=AuditKey(content.text(9)).open_checkpoint(content.text(10)),
        audit_first=content.integer(11),
        audit_first_hash=content.blob(12),
        segments=[Segment(item.integer(1), item.integer(2), item.blob(3)) for item in content.messages(13)],
    )
    backup_id = f"{format_time(manifest.checkpoint.time_ms, '%Y%m%dT%H%M%SZ')}-{manifest.log_index}"
    require(path.stem == backup_id, f"it was renamed, because its content is that of the backup {backup_id}")
    return manifest


def _read_snapshot(directory: Path, manifest: Manifest) -> Snapshot:
    path = directory / f"{manifest.snapshot_sha256.hex()}.snap"
    with located(path):
        data = read_file(path, SNAPSHOT_BYTES_MAX)
        is_intact = len(data) == manifest.snapshot_bytes and sha256(data) == manifest.snapshot_sha256
        require(is_intact, "it does not match the size and the hash in the manifest")
        snapshot = parse_snapshot(data)
        require(snapshot.domain_id == manifest.domain_id, "it has another domain than the manifest")
        require(snapshot.log_index == manifest.log_index, "it has another log index than the manifest")
        generation = public_record(snapshot.records, Kind.OPERATOR_KEY).integer(1)
        require(generation == manifest.generation, "it has another generation of shares than the manifest")
        require(identity_key(snapshot.records) == manifest.signer, "its identity key has not signed the manifest")
        checkpoint = manifest.checkpoint
        require(
            snapshot.audit_size == checkpoint.size
            and snapshot.audit_head == checkpoint.head
            and root_from_frontier(snapshot.audit_frontier) == checkpoint.root,
            "its audit log does not end at the manifest's checkpoint",
        )
        return snapshot


def _verify_audit_log(directory: Path, manifest: Manifest) -> None:
    chain = Chain(manifest.audit_first, manifest.audit_first_hash)
    for segment in manifest.segments:
        path = directory / f"{segment.number:08}-{segment.head.hex()}.seg"
        with located(path):
            cursor = Cursor(read_file(path, SEGMENT_BYTES_MAX))
            header = b"CONCLAVA\1" + u64(segment.number) + u64(chain.size) + manifest.domain_id
            require(cursor.take(len(header) + 4) == header + u32(crc32c(header)), "its header is wrong")
            for entry in read_frames(cursor, AUDIT_FRAME_BYTES_MAX):
                chain.append(_read_step(entry), entry.blob(8))
            require(chain.size == segment.end and chain.head == segment.head, "it does not end where the manifest says")
    is_complete = chain.size == manifest.checkpoint.size and chain.head == manifest.checkpoint.head
    require(is_complete, f"{directory}: the segments do not end at the manifest's checkpoint")


def _read_step(chain_entry: Message) -> Step:
    encrypted = chain_entry.message(7)
    return Step(
        index=chain_entry.integer(1),
        time_ms=chain_entry.integer(2),
        session=chain_entry.integer(3),
        sequence=chain_entry.integer(4),
        log_index=chain_entry.integer(5),
        position=chain_entry.integer(6, bits=32),
        key=encrypted.integer(1, bits=32),
        commitment=encrypted.blob(2),
        ciphertext_sha256=sha256(encrypted.blob(3)),
    )
