import base64
import io
import json
from dataclasses import replace
from pathlib import Path

from conclave_reader.audit import Erasure, Expected, verify_export, verify_history, verify_receipt
from conclave_reader.chain import AuditKey, Chain, Checkpoint, Step, Tree, root_from_proof
from conclave_reader.crypto import sha256
from conclave_reader.errors import UnsupportedError
from conclave_reader.export_lines import ENTRY, LINE_BYTES_MAX, JsonObject, encode_message
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .support import CIPHERTEXTS, MANIFEST, VECTORS, TestCase, flip

AUDIT_KEY = AuditKey(MANIFEST["audit_key"])
HEADER, *ENTRIES, CHECKPOINT = (VECTORS / MANIFEST["export"]["file"]).read_bytes().splitlines(keepends=True)
RECEIPT = (VECTORS / MANIFEST["receipt"]["file"]).read_bytes()
ERASED_KEY = MANIFEST["receipt"]["key_id"]
HASHES = [bytes.fromhex(json.loads(line)["hash"]) for line in ENTRIES]


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def spell(value: JsonObject) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"


def check_export(lines: list[bytes], audit_key: AuditKey = AUDIT_KEY) -> Checkpoint:
    return verify_export(io.BytesIO(b"".join(lines)), audit_key).checkpoint


def check_receipt(data: bytes, audit_key: AuditKey = AUDIT_KEY, key: str = ERASED_KEY) -> Erasure:
    return verify_receipt(io.BytesIO(data), audit_key, key)


def tree_root(hashes: list[bytes]) -> bytes:
    """The recursive definition in RFC 6962, as a reference for the reader's loops."""
    if len(hashes) == 1:
        return sha256(b"\0", hashes[0])
    split = 1 << (len(hashes) - 1).bit_length() - 1
    return sha256(b"\1", tree_root(hashes[:split]), tree_root(hashes[split:]))


def audit_path(hashes: list[bytes], index: int) -> list[bytes]:
    if len(hashes) == 1:
        return []
    split = 1 << (len(hashes) - 1).bit_length() - 1
    if index < split:
        return [*audit_path(hashes[:split], index), tree_root(hashes[split:])]
    return [*audit_path(hashes[split:], index - split), tree_root(hashes[:split])]


def rehash(line: JsonObject, previous_hash: bytes) -> JsonObject:
    """Makes the commitment and the hash of a changed entry valid again, as a forger would."""
    commitment = sha256(bytes.fromhex(line["salt"]), encode_message(line["entry"], ENTRY))
    step = Step(
        **{name: line[name] for name in ("index", "time_ms", "session", "sequence", "key")},
        **line["revision"],
        commitment=commitment,
        ciphertext_sha256=bytes.fromhex(line["ciphertext_sha256"]),
    )
    return line | {"commitment": commitment.hex(), "hash": step.hash_after(previous_hash).hex()}


class Signer:
    """Another audit key with the same origin."""

    def __init__(self) -> None:
        self.private_key = Ed25519PrivateKey.generate()
        typed_key = b"\1" + self.private_key.public_key().public_bytes_raw()
        key_id = sha256(AUDIT_KEY.origin.encode(), b"\n", typed_key)[:4]
        self.audit_key = AuditKey(f"{AUDIT_KEY.origin}+{key_id.hex()}+{b64(typed_key)}")
        self.header = spell(json.loads(HEADER) | {"audit_key": self.audit_key.text})

    def checkpoint(self, size: int, root: bytes, head: bytes, key_id: bytes | None = None) -> bytes:
        text = f"{AUDIT_KEY.origin}\n{size}\n{b64(root)}\nhead {b64(head)}\ntime 1\n"
        signature = (key_id or self.audit_key.key_id) + self.private_key.sign(text.encode())
        return spell({"checkpoint": f"{text}\n\u2014 {AUDIT_KEY.origin} {b64(signature)}\n"})


class ExportTest(TestCase):
    def test_every_changed_byte_of_the_header_and_of_an_entry_is_refused(self) -> None:
        start = HEADER + ENTRIES[0]
        rest = b"".join([*ENTRIES[1:], CHECKPOINT])
        for offset in range(len(start)):
            with self.subTest(offset), self.refused():
                check_export([flip(start, offset), rest])

    def test_a_changed_text_in_any_entry_is_refused(self) -> None:
        for index in range(0, len(ENTRIES), 10):
            changed = ENTRIES[index].replace(b'"outcome":"success"', b'"outcome":"denied"')
            with self.refused(f"entry {index} does not match its commitment"):
                check_export([HEADER, *ENTRIES[:index], changed, *ENTRIES[index + 1 :], CHECKPOINT])

    def test_dropped_repeated_and_reordered_lines_are_refused(self) -> None:
        first, second, *rest = ENTRIES
        for lines, reason in [
            ([second, *rest, CHECKPOINT], "expected entry 0"),
            ([first, *rest, CHECKPOINT], "expected entry 1"),
            ([second, first, *rest, CHECKPOINT], "expected entry 0"),
            ([first, *ENTRIES, CHECKPOINT], "expected entry 1"),
            ([*ENTRIES[:-1], CHECKPOINT], "the checkpoint covers"),
            ([CHECKPOINT], "the checkpoint covers"),
            (ENTRIES, "without a checkpoint"),
            ([*ENTRIES, CHECKPOINT, CHECKPOINT], "follows the checkpoint"),
        ]:
            with self.subTest(reason), self.refused(reason):
                check_export([HEADER, *lines])

    def test_a_forged_entry_with_valid_hashes_is_refused(self) -> None:
        line = json.loads(ENTRIES[-1])
        line["entry"]["principal"] = "mallory"
        with self.refused("checkpoint's head"):
            check_export([HEADER, *ENTRIES[:-1], spell(rehash(line, HASHES[-2])), CHECKPOINT])

    def test_a_wrong_key_is_refused(self) -> None:
        signer = Signer()
        with self.refused("names another audit key"):
            check_export([HEADER, *ENTRIES, CHECKPOINT], signer.audit_key)
        with self.refused("another audit key has signed"):
            check_export([signer.header, *ENTRIES, CHECKPOINT], signer.audit_key)
        forged = signer.checkpoint(len(HASHES), tree_root(HASHES), HASHES[-1], key_id=AUDIT_KEY.key_id)
        with self.refused("signature is invalid"):
            check_export([HEADER, *ENTRIES, forged])

    def test_a_signed_checkpoint_with_a_wrong_root_is_refused(self) -> None:
        signer = Signer()
        checkpoint = signer.checkpoint(len(HASHES), bytes(32), HASHES[-1])
        with self.refused("checkpoint's root"):
            check_export([signer.header, *ENTRIES, checkpoint], signer.audit_key)

    def test_an_export_may_have_no_entries(self) -> None:
        signer = Signer()
        genesis = sha256(b"conclave/audit/genesis/v1", bytes.fromhex(MANIFEST["domain_id"]))
        self.assertEqual(
            check_export([signer.header, signer.checkpoint(0, sha256(), genesis)], signer.audit_key).size, 0
        )

    def test_the_time_must_not_fall_and_the_revision_must_rise(self) -> None:
        first = Step(
            0, time_ms=5, session=1, sequence=1, log_index=7, position=0, key=1, commitment=b"", ciphertext_sha256=b""
        )
        for second, reason in [
            (replace(first, index=1, time_ms=4, position=1), "older"),
            (replace(first, index=1), "does not rise"),
        ]:
            chain = Chain(0, bytes(32))
            chain.append(first, first.hash_after(chain.head))
            with self.refused(reason):
                chain.append(second, second.hash_after(chain.head))

    def test_other_spellings_and_unsupported_members_are_refused(self) -> None:
        data = b"".join([HEADER, *ENTRIES, CHECKPOINT])
        for old, new, reason in [
            (b'"index":0', b'"index": 0', "spelled differently"),
            (b'"index":0', b'"index":9,"index":0', "spelled differently"),
            (b'"index":0', b'"index":false', "unsigned integer"),
            (b'"index":0', b'"index":%d' % 2**64, "unsigned integer"),
            (b'"index":0', b'"index":' + b"[" * 100_000, "not a complete JSON"),
            (b'"index":0', b" " * LINE_BYTES_MAX, "exceeds the limit"),
            (b'"reason":""', b'"reason":"\\ud800"', "spelled differently"),
            (b'"reason":""', b'"reason":"\xff"', "not UTF-8"),
            (b'"reason":""', b'"reason":"","note":"unsigned"', "must have the members"),
            (b'"decided_by":[]', b'"decided_by":[],"roles":[]', "must have the members"),
            (b'"decided_by":[]', b'"decided_by":[],"approval":{}', "must have the members"),
            (b'"conclave_export":2', b'"conclave_export":"2"', "unsigned integer"),
            (b'"first":0', b'"first":1', "must have 'start'"),
            (b'"conclave_export":2', b'"conclave_export":1', "does not support exports"),
        ]:
            with self.subTest(reason), self.refused(reason):
                check_export([data.replace(old, new, 1)])

    def test_optional_members_have_their_protobuf_numbers(self) -> None:
        entry = {"access_key_id": "K", "resources": [""], "outcome": "refused", "temporary_roles": [{"name": "r"}]}
        self.assertEqual(encode_message(entry, ENTRY), bytes.fromhex("5200 6803 8201014b a201030a0172"))


class HistoryTest(TestCase):
    def part(self, first: int, end: int, signer: Signer | None = None, head: bytes | None = None) -> Path:
        """Cuts an export out of the vector. Unless it reaches the end, it needs a signer."""
        tree = Tree(0, [])
        for chain_hash in HASHES[:first]:
            tree.append(chain_hash)
        header = json.loads(signer.header if signer else HEADER) | {"first": first}
        if first:
            header["start"] = {"hash": (head or HASHES[first - 1]).hex(), "frontier": [x.hex() for x in tree.frontier]}
        checkpoint = signer.checkpoint(end, tree_root(HASHES[:end]), head or HASHES[end - 1]) if signer else CHECKPOINT
        return self.write(b"".join([spell(header), *ENTRIES[first:end], checkpoint]))

    def test_an_export_begins_within_the_one_before_or_at_its_end(self) -> None:
        earlier = self.part(0, 10, Signer())
        for first in (0, 7, 10):
            self.assertEqual(verify_history([earlier, self.part(first, len(HASHES))], AUDIT_KEY).first, 0)
        whole, later = self.part(0, len(HASHES)), self.part(10, len(HASHES))
        self.assertEqual(verify_history([earlier, later, whole], AUDIT_KEY).first, 0)
        with self.refused("does not continue .* at entry 10"):
            verify_history([earlier, self.part(11, len(HASHES))], AUDIT_KEY)

    def join(self, *parts: Path) -> Path:
        return self.write(b"".join(part.read_bytes() for part in parts))

    def test_the_exports_in_one_file_form_a_history(self) -> None:
        first, second, last = self.part(0, 10, Signer()), self.part(10, 20, Signer()), self.part(20, len(HASHES))
        for paths in (
            [self.join(first, second, last)],
            [first, self.join(second, last)],
            [self.join(first, second), last],
        ):
            history = verify_history(paths, AUDIT_KEY, Expected(15, HASHES[14]))
            self.assertEqual((history.first, history.checkpoint.size), (0, len(HASHES)))

    def test_a_broken_history_in_one_file_is_refused(self) -> None:
        first, second, last = self.part(0, 10, Signer()), self.part(10, 20, Signer()), self.part(20, len(HASHES))
        for parts, reason in [
            ([first, last], "from line 13: it does not continue .* at entry 10"),
            ([second, first, last], "does not continue .* at entry 20"),
            ([second, last], "entries 0 to 9 are missing"),
            ([first, self.part(10, 10, Signer(), head=bytes(32)), second, last], "has other entries"),
            ([first, second, last, self.part(20, len(HASHES), Signer())], "names another audit key"),
            ([first, second, last, self.write(HEADER)], "without a checkpoint"),
        ]:
            with self.subTest(reason), self.refused(reason):
                verify_history([self.join(*parts)], AUDIT_KEY)

    def test_a_forged_earlier_export_is_refused(self) -> None:
        signer = Signer()
        line = json.loads(ENTRIES[1])
        line = rehash(line | {"entry": line["entry"] | {"principal": "mallory"}}, HASHES[0])
        head = bytes.fromhex(line["hash"])
        forged = signer.header + ENTRIES[0] + spell(line) + signer.checkpoint(2, tree_root([HASHES[0], head]), head)
        with self.refused("has other entries"):
            verify_history([self.write(forged), self.part(2, len(HASHES))], AUDIT_KEY)

    def test_an_empty_export_cannot_supply_the_expected_hash(self) -> None:
        paths = [self.part(10, 10, Signer(), head=bytes(32)), self.part(10, len(HASHES))]
        with self.refused("has other entries"):
            verify_history(paths, AUDIT_KEY, Expected(10, bytes(32)))

    def test_the_expected_hash_is_a_root_or_a_head(self) -> None:
        for path in (self.part(0, len(HASHES)), self.part(10, len(HASHES))):
            verify_history([path], AUDIT_KEY, Expected(10, HASHES[9]))
            verify_history([path], AUDIT_KEY, Expected(10, tree_root(HASHES[:10])))
            with self.refused("another hash at size 10"):
                verify_history([path], AUDIT_KEY, Expected(10, HASHES[8]))
        with self.refused("entries 0 to 9 are missing"):
            verify_history([self.part(10, len(HASHES))], AUDIT_KEY, Expected(9, HASHES[8]))
        with self.refused("is shorter"):
            verify_history([self.part(0, len(HASHES))], AUDIT_KEY, Expected(len(HASHES) + 1, HASHES[-1]))

    def test_a_changed_start_is_refused(self) -> None:
        header, *rest = self.part(10, len(HASHES)).read_bytes().splitlines(keepends=True)
        start = json.loads(header)["start"]
        for changes, reason in [
            ({"hash": bytes(32).hex()}, "chain hash"),
            ({"frontier": start["frontier"][::-1]}, "checkpoint's root"),
            ({"frontier": start["frontier"][1:]}, "does not fit"),
        ]:
            with self.subTest(reason), self.refused(reason):
                check_export([spell(json.loads(header) | {"start": start | changes}), *rest])


class ReceiptTest(TestCase):
    def test_the_key_is_an_id_or_an_arn(self) -> None:
        erasure = check_receipt(RECEIPT)
        self.assertEqual(check_receipt(RECEIPT, key=erasure.key_arn), erasure)

    def test_every_changed_byte_is_refused(self) -> None:
        for offset in range(len(RECEIPT)):
            with self.subTest(offset), self.refused():
                check_receipt(flip(RECEIPT, offset))

    def test_a_wrong_key_is_refused(self) -> None:
        with self.refused("another audit key"):
            check_receipt(RECEIPT, audit_key=Signer().audit_key)
        for key in (CIPHERTEXTS["no-context"]["key_id"], ERASED_KEY[1:], ""):
            with self.refused("for another key"):
                check_receipt(RECEIPT, key=key)

    def test_a_shortened_extended_or_reordered_proof_is_refused(self) -> None:
        header, rest = RECEIPT.split(b"\n", 1)
        proof = json.loads(header)["proof"]
        for wrong, reason in [(proof[:-1], "too short"), (proof + proof[:1], "too long"), (proof[::-1], "not lead")]:
            with self.refused(reason):
                check_receipt(spell(json.loads(header) | {"proof": wrong}) + rest)

    def test_the_proof_of_every_leaf_leads_to_the_root(self) -> None:
        for size in range(1, 18):
            for index in range(size):
                root = root_from_proof(HASHES[index], index, size, audit_path(HASHES[:size], index))
                self.assertEqual(root, tree_root(HASHES[:size]))

    def test_a_receipt_for_another_action_is_unsupported(self) -> None:
        with self.assertRaisesRegex(UnsupportedError, "anything but an erasure"):
            self.check_signed_receipt({"action": "DestroyKey"})

    def test_a_valid_receipt_for_a_failed_or_incomplete_erasure_is_refused(self) -> None:
        parameters = json.loads(RECEIPT.splitlines()[1])["entry"]["parameters"]
        cases: list[tuple[JsonObject, str]] = [
            ({"outcome": "denied"}, "not a successful EraseKey"),
            ({"principal": "alice"}, "not a successful EraseKey"),
            ({"resources": []}, "names no key"),
            ({"parameters": parameters[:2]}, "lacks the parameter Outside"),
        ]
        for changes, reason in cases:
            with self.subTest(changes), self.refused(reason):
                self.check_signed_receipt(changes)

    def test_an_empty_parameter_proves_no_erasure(self) -> None:
        parameters = json.loads(RECEIPT.splitlines()[1])["entry"]["parameters"]
        for name in ("DestroyedMs", "Members", "Outside"):
            changed = [pair | {"value": ""} if pair["name"] == name else pair for pair in parameters]
            with self.subTest(name), self.refused(f"parameter {name} is empty"):
                self.check_signed_receipt({"parameters": changed})

    def test_copies_outside_are_reported_even_if_their_kind_is_unknown(self) -> None:
        values = {"DestroyedMs": "1", "KeyStoreObjects": "a,b", "Members": "n1", "Outside": "key-store,new-kind"}
        erasure = self.check_signed_receipt({"parameters": [{"name": k, "value": v} for k, v in values.items()]})
        self.assertEqual((erasure.outside, erasure.key_store_objects), ("key-store,new-kind", "a,b"))

    def check_signed_receipt(self, changes: JsonObject) -> Erasure:
        signer = Signer()
        line = json.loads(RECEIPT.splitlines()[1])
        line = rehash(line | {"index": 0, "entry": line["entry"] | changes}, bytes(32))
        head = bytes.fromhex(line["hash"])
        header = {"conclave_receipt": 1, "previous_hash": bytes(32).hex(), "proof": []}
        return check_receipt(
            spell(header) + spell(line) + signer.checkpoint(1, tree_root([head]), head), signer.audit_key
        )
