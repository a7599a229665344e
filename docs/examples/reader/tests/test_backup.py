import shutil
from dataclasses import replace
from pathlib import Path
from uuid import UUID

from conclave_reader.backup import Backup, read_backup
from conclave_reader.ciphertext import decrypt
from conclave_reader.crypto import derive, sha256
from conclave_reader.encoding import Cursor, Message, crc32c, u32, u64
from conclave_reader.keyring import Keyring
from conclave_reader.snapshot import Kind, parse_snapshot
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .support import CIPHERTEXTS, OPERATOR_KEY, RECORDS, REPOSITORY, Changes, TestCase, ciphertext, context, edit, flip

IDENTITY_KEY = Ed25519PrivateKey.from_private_bytes(derive(OPERATOR_KEY.secret, b"conclave/identity/v1", u64(1)))


def sign(label: bytes, content: bytes) -> bytes:
    return edit(b"", {1: [content], 2: [OPERATOR_KEY.public_identity_key + IDENTITY_KEY.sign(label + content)]})


def content_of(path: Path) -> bytes:
    return Message(path.read_bytes()).blob(1)


def split_frames(data: bytes) -> list[bytes]:
    cursor = Cursor(data)
    payloads = []
    while not cursor.at_end():
        payloads.append(cursor.take(cursor.integer(4) + 4)[4:])
    return payloads


def join_frames(payloads: list[bytes]) -> bytes:
    return b"".join(u32(len(payload)) + u32(crc32c(payload)) + payload for payload in payloads)


class RepositoryCase(TestCase):
    def setUp(self) -> None:
        self.repository = shutil.copytree(REPOSITORY, self.scratch() / "repository", copy_function=shutil.copyfile)
        (self.manifest,) = self.repository.glob("backups/*")
        (self.snapshot,) = self.repository.glob("snapshots/*")
        (self.segment,) = self.repository.glob("audit/*")
        self.objects = sorted(self.repository.glob("keys/*"), key=lambda path: int(path.name.split("-")[0]))

    def read(self) -> Backup:
        return read_backup(self.repository, [OPERATOR_KEY])


class BackupTest(RepositoryCase):
    def test_a_changed_byte_in_any_file_is_refused(self) -> None:
        for path in [self.manifest, self.snapshot, self.segment, *self.objects]:
            data = path.read_bytes()
            for offset in [*range(0, len(data), len(data) // 12), -1]:
                path.write_bytes(flip(data, offset))
                with self.subTest(path.name, offset=offset), self.refused(path.name):
                    self.read()
            path.write_bytes(data)

    def test_the_shares_of_another_domain_are_refused(self) -> None:
        with self.refused("not signed by the expected domain"):
            read_backup(self.repository, [replace(OPERATOR_KEY, public_identity_key=bytes(32))])

    def test_the_newest_manifest_counts_and_must_have_its_own_name(self) -> None:
        shutil.copy(self.manifest, self.manifest.with_name("19990101T000000Z-9999.manifest"))
        self.assertEqual(self.read().id, self.manifest.stem)
        shutil.copy(self.manifest, self.manifest.with_name("29990101T000000Z-1.manifest"))
        with self.refused("renamed"):
            self.read()

    def test_wrong_and_unsupported_manifests_are_refused_despite_their_signature(self) -> None:
        content = content_of(self.manifest)
        cases: list[tuple[Changes, str]] = [
            ({1: [2]}, "does not support manifests"),
            ({2: [bytes(16)]}, "not signed by the expected domain"),
            ({6: [2]}, "another generation"),
            ({13: []}, "segments do not end"),
            ({14: []}, "does not support an old manifest"),
        ]
        for changes, reason in cases:
            self.manifest.write_bytes(sign(b"conclave/backup-manifest/v1", edit(content, changes)))
            with self.subTest(reason), self.refused(reason):
                self.read()

    def test_dropped_reordered_and_changed_audit_entries_are_refused(self) -> None:
        data = self.segment.read_bytes()
        header = data[:45]
        first, second, *rest = split_frames(data[45:])
        for payloads, reason in [
            ([second, *rest], "expected entry 0"),
            ([second, first, *rest], "expected entry 0"),
            ([first, second, *rest[:-1]], "does not end"),
            ([edit(first, {2: [1]}), second, *rest], "chain hash"),
        ]:
            self.segment.write_bytes(header + join_frames(payloads))
            with self.subTest(reason), self.refused(reason):
                self.read()

    def test_an_inconsistent_snapshot_is_refused_despite_its_hashes(self) -> None:
        header, record, *rest = split_frames(self.snapshot.read_bytes()[:-32])
        for payloads, reason in [
            ([header, flip(record, -1), *rest], "state digest"),
            ([header, *rest], "count of items"),
            ([record, header, *rest], "no header"),
            ([header, record, *rest[:-2], edit(b"", {7: [b""]}), rest[-1]], "does not have 14 counts"),
        ]:
            frames = join_frames(payloads)
            with self.subTest(reason), self.refused(reason):
                parse_snapshot(frames + sha256(frames))


class JournalTest(RepositoryCase):
    def add_object(self, content: bytes) -> Path:
        data = sign(b"conclave/key-journal/v1", content)
        path = self.repository / "keys" / f"{Message(content).integer(2)}-{sha256(data).hex()}.keys"
        path.write_bytes(data)
        return path

    def all_changes(self) -> list[bytes]:
        return [change for path in self.objects for change in Message(content_of(path)).blobs(13)]

    def add_overlapping_object(self, changes: list[bytes]) -> Path:
        after_index = Message(content_of(self.objects[0])).integer(12)
        return self.add_object(edit(content_of(self.objects[-1]), {12: [after_index], 13: changes}))

    def test_only_the_journal_has_the_newest_keys(self) -> None:
        shutil.rmtree(self.repository / "keys")
        keyring = Keyring([OPERATOR_KEY], self.read().records)
        for name, vector in CIPHERTEXTS.items():
            if vector["material_in"] == "journal":
                with self.subTest(name), self.refused("in neither the backup nor the journal"):
                    decrypt(ciphertext(name), context(name), keyring)
            elif vector["material_in"] == "backup":
                decrypt(ciphertext(name), context(name), keyring)

    def test_a_dropped_object_is_refused(self) -> None:
        self.objects[0].unlink()
        with self.refused("an earlier object is missing"):
            self.read()

    def test_a_changed_object_is_refused_under_its_new_hash(self) -> None:
        path = self.objects[-1]
        data = flip(path.read_bytes(), 100)
        path.unlink()
        path.with_name(f"{path.name.split('-')[0]}-{sha256(data).hex()}.keys").write_bytes(data)
        with self.refused("signature is invalid"):
            self.read()

    def test_an_object_under_another_index_is_refused(self) -> None:
        self.objects[0].rename(self.objects[0].with_name("9" + self.objects[0].name))
        with self.refused("log index in its name"):
            self.read()

    def test_wrong_and_unsupported_objects_are_refused_despite_their_signature(self) -> None:
        changes = self.all_changes()
        content = content_of(self.add_overlapping_object(changes))
        shutil.rmtree(self.repository / "keys")
        (self.repository / "keys").mkdir()
        cases: list[tuple[Changes, str]] = [
            ({13: changes[::-1]}, "out of order"),
            ({13: changes[-1:]}, "checksum before"),
            ({13: [*changes[:-1], edit(changes[-1], {2: []})]}, "checksum after"),
            ({1: [1]}, "does not support journal objects"),
        ]
        for edits, reason in cases:
            path = self.add_object(edit(content, edits))
            with self.subTest(reason), self.refused(reason):
                self.read()
            path.unlink()

    def test_overlapping_objects_may_lack_responses(self) -> None:
        self.add_overlapping_object([edit(change, {5: [], 6: []}) for change in self.all_changes()])
        self.assertEqual(self.read().records, RECORDS)

    def test_overlapping_objects_must_have_the_same_changes(self) -> None:
        self.add_overlapping_object(self.all_changes()[:-1])
        with self.refused("contradicts"):
            self.read()

    def test_a_write_can_delete_a_key(self) -> None:
        record_id = Kind.KEY.record_id(UUID(CIPHERTEXTS["no-context"]["key_id"]).bytes)
        record = RECORDS[record_id]
        before = Message(self.all_changes()[-1]).integer(4)
        after = before ^ int.from_bytes(sha256(record_id, sha256(record.blob)[:16], record.parent)[:8])
        end = self.read().replay.log_index
        write = edit(b"", {1: [record_id], 3: [1]})
        change = edit(b"", {1: [edit(b"", {5: [end + 1]})], 2: [write], 3: [before], 4: [after]})
        self.add_object(edit(b"", {1: [2], 2: [end + 1], 12: [end], 13: [change]}))
        self.assertEqual(RECORDS.keys() - self.read().records.keys(), {record_id})
