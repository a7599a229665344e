"""A domain with limits and approvals that rotates its keys, replaces its shares, and is recovered. See make-data."""

import re
import shutil
from dataclasses import replace
from pathlib import Path

from conclave_reader.backup import MANIFEST_LABEL, read_backup
from conclave_reader.ciphertext import decrypt
from conclave_reader.crypto import derive, sha256
from conclave_reader.encoding import Message, u64
from conclave_reader.keyring import Keyring
from conclave_reader.proof import verify_proof
from conclave_reader.shares import OperatorKey, combine_generations, read_share
from conclave_reader.snapshot import Item, Kind, parse_snapshot
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .support import REPOSITORY, Result, TestCase, edit, flip, run
from .test_backup import content_of, join_frames, split_frames

DATA = Path(__file__).parent / "data"
FIRST, RECOVERED = sorted(path.stem for path in DATA.glob("repository/backups/*"))
OLD, NEW = combine_generations([read_share(path) for path in DATA.glob("share-*")])
EXPORTS = [DATA / "audit-1.jsonl", DATA / "audit-2.jsonl"]
OLD_AUDIT_KEY, NEW_AUDIT_KEY = (f"--audit-key={(DATA / f'audit-key-{n}').read_text()}" for n in (1, 2))
JOURNAL_LABEL = b"conclave/key-journal/v1"


def sign(label: bytes, content: bytes, *operator_keys: OperatorKey) -> bytes:
    """Signs with the last key. Each other key signs its successor."""
    messages = [*(b"conclave/next-identity/v1" + key.public_identity_key for key in operator_keys[1:]), label + content]
    proof = b""
    for key, message in zip(operator_keys, messages, strict=True):
        seed = derive(key.secret, b"conclave/identity/v1", u64(key.generation))
        proof += key.public_identity_key + Ed25519PrivateKey.from_private_bytes(seed).sign(message)
    return edit(b"", {1: [content], 2: [proof]})


def run_decrypt(name: str, generations: str, *options: str) -> Result:
    shares = [f"--share-file={path}" for path in DATA.glob(f"share-[{generations}]-*")]
    return run("decrypt", DATA / f"{name}.bin", f"--repository={DATA / 'repository'}", *shares, *options)


class DecryptTest(TestCase):
    def test_each_set_of_shares_opens_the_keys_of_its_time(self) -> None:
        names = ["first", "rotated", "replaced", "recovered"]
        for generations, options, opened, message in [
            ("1", [f"--backup={FIRST}"], 2, "later changes also need the shares of generation 2"),
            ("12", [f"--backup={FIRST}"], 3, FIRST),
            ("2", [f"--backup={FIRST}"], 0, "needs the shares of generation 1"),
            ("1", [], 0, "needs the shares of generation 2"),
            ("2", [], 4, RECOVERED),
        ]:
            for name in names:
                with self.subTest(name, generations=generations, options=options):
                    result = run_decrypt(name, generations, *options)
                    expected = (0, name.encode()) if name in names[:opened] else (1, b"")
                    self.assertEqual((result.status, result.stdout), expected)
                    self.assertIn(message, result.stderr)

    def test_both_generations_open_a_pending_replacement(self) -> None:
        # The first replay stops just before the replacement, and no new domain key comes while one is pending.
        old = read_backup(DATA / "repository", [OLD], FIRST).records
        new = read_backup(DATA / "repository", [OLD, NEW], FIRST).records
        operator, epoch, keys = (kind.record_id() for kind in (Kind.OPERATOR_KEY, Kind.SHARE_EPOCH, Kind.DOMAIN_KEYS))
        wraps = Message(old[keys].blob).blobs(2) + Message(new[keys].blob).blobs(2)
        pending = old | {
            operator: replace(new[operator], blob=edit(new[operator].blob, {9: [old[operator].blob]})),
            epoch: replace(old[epoch], blob=edit(old[epoch].blob, {6: [new[epoch].blob]})),
            keys: replace(old[keys], blob=edit(old[keys].blob, {2: wraps})),
        }
        for key in (OLD, NEW):
            self.assertEqual(decrypt((DATA / "rotated.bin").read_bytes(), {}, Keyring([key], pending)), b"rotated")


class RepositoryTest(TestCase):
    def setUp(self) -> None:
        self.repository = shutil.copytree(DATA / "repository", self.scratch() / "copy", copy_function=shutil.copyfile)

    def test_the_state_digest_covers_the_counters(self) -> None:
        manifest = Message(content_of(self.repository / f"backups/{FIRST}.manifest"))
        payloads = split_frames((self.repository / f"snapshots/{manifest.blob(8).hex()}.snap").read_bytes()[:-32])
        counters = [payload for payload in payloads if Message(payload).has(Item.COUNTER)]
        self.assertEqual(len(counters), 2)
        frames = join_frames([flip(payload, -1) if payload == counters[0] else payload for payload in payloads])
        with self.refused("state digest"):
            parse_snapshot(frames + sha256(frames))

    def test_later_backups_of_an_older_history_or_of_another_domain_do_not_count(self) -> None:
        backups = self.repository / "backups"
        shutil.copy(backups / f"{FIRST}.manifest", backups / "29990101T000000Z-1.manifest")
        self.assertEqual(read_backup(self.repository, [NEW]).id, RECOVERED)
        (backups / f"{RECOVERED}.manifest").unlink()
        shutil.copy(next(REPOSITORY.glob("backups/*")), backups / "29990101T000000Z-1.manifest")
        self.assertEqual(read_backup(self.repository, [OLD]).id, FIRST)

    def test_the_old_identity_key_cannot_sign_a_new_backup(self) -> None:
        path = self.repository / f"backups/{RECOVERED}.manifest"
        path.write_bytes(sign(MANIFEST_LABEL, content_of(path), OLD))
        for keys, reason in [([OLD, NEW], "not signed by the expected domain"), ([OLD], "has not signed the manifest")]:
            with self.refused(reason):
                read_backup(self.repository, keys)

    def test_the_old_identity_key_cannot_sign_the_replacement_or_later_changes(self) -> None:
        paths = sorted(self.repository.glob("keys/*"), key=lambda path: int(path.name.split("-")[0]))
        contents = {path: Message(content_of(path)) for path in paths}
        replacement, *later = (
            path for path in paths if (contents[path].integer(4), contents[path].integer(5)) == (0, 2)
        )
        for path in later:
            self.sign_with_the_old_key(path)
        replay = read_backup(self.repository, [OLD, NEW], FIRST).replay
        self.assertEqual(replay.log_index, contents[replacement].integer(2))
        self.sign_with_the_old_key(replacement)
        with self.refused("the new identity key has not signed it"):
            read_backup(self.repository, [OLD, NEW], FIRST)

    def test_a_key_must_have_signed_its_successor(self) -> None:
        signed = sign(b"", b"content", OLD, NEW)
        keys = [OLD.public_identity_key, NEW.public_identity_key]
        self.assertEqual(verify_proof(Message(signed), b"", OLD.domain_id), keys)
        with self.refused("signature is invalid"):
            verify_proof(Message(flip(signed, -97)), b"", OLD.domain_id)

    def sign_with_the_old_key(self, path: Path) -> None:
        data = sign(JOURNAL_LABEL, content_of(path), OLD)
        path.unlink()
        path.with_name(f"{path.name.split('-')[0]}-{sha256(data).hex()}.keys").write_bytes(data)


class ExportTest(TestCase):
    def test_the_new_audit_key_verifies_the_whole_history(self) -> None:
        self.assertIn(b"from entry 0 ", run("verify-export", *EXPORTS, NEW_AUDIT_KEY).stdout)
        self.assertIn("names another audit key", run("verify-export", *EXPORTS, OLD_AUDIT_KEY).stderr)

    def test_a_later_export_needs_the_result_of_the_earlier_one(self) -> None:
        printed = dict(re.findall(r"(\w+): (\w+)", run("verify-export", EXPORTS[0], OLD_AUDIT_KEY).stdout.decode()))
        self.assertIn("are missing", run("verify-export", EXPORTS[1], NEW_AUDIT_KEY).stderr)
        result = run("verify-export", EXPORTS[1], NEW_AUDIT_KEY, f"--expect={printed['size']}:{printed['root']}")
        self.assertIn(f"from entry {printed['size']} ", result.stdout.decode())

    def test_the_commitment_covers_approvals_and_access_keys(self) -> None:
        data = EXPORTS[0].read_bytes()
        for member in ("statement", "approver", "certificate", "signature", "access_key_id"):
            with self.subTest(member):
                prefix = f'"{member}":"'.encode()
                result = run("verify-export", self.write(data.replace(prefix, prefix + b"00")), OLD_AUDIT_KEY)
                self.assertIn("does not match its commitment", result.stderr)
