from dataclasses import replace
from uuid import UUID

from conclave_reader.ciphertext import decrypt
from conclave_reader.encoding import MIB, Message, encode_field, u32
from conclave_reader.keyring import Keyring, select_material
from conclave_reader.snapshot import Kind

from .support import CIPHERTEXTS, KEYRING, OPERATOR_KEY, RECORDS, Changes, TestCase, ciphertext, context, edit, flip

STREAMED = ciphertext("streamed")
FULL_FRAME_START = STREAMED.index(u32(1) + bytes(8) + u32(1))
FINAL_FRAME_START = FULL_FRAME_START + 4 + 12 + 65536 + 16


def key_id(name: str) -> bytes:
    return UUID(CIPHERTEXTS[name]["key_id"]).bytes


class CiphertextTest(TestCase):
    def test_every_changed_byte_and_every_cut_is_refused(self) -> None:
        data = ciphertext("with-context")
        for offset in range(len(data)):
            for damaged in (flip(data, offset), data[:offset]):
                with self.subTest(offset), self.refused():
                    decrypt(damaged, context("with-context"), KEYRING)

    def test_a_changed_byte_in_any_part_of_a_streamed_file_is_refused(self) -> None:
        for offset in [*range(FULL_FRAME_START + 20), *range(FINAL_FRAME_START - 20, FINAL_FRAME_START + 28), -1]:
            with self.subTest(offset), self.refused():
                decrypt(flip(STREAMED, offset), context("streamed"), KEYRING)

    def test_dropped_repeated_and_reordered_frames_are_refused(self) -> None:
        header = STREAMED[:FULL_FRAME_START]
        full = STREAMED[FULL_FRAME_START:FINAL_FRAME_START]
        final = STREAMED[FINAL_FRAME_START:]
        for frames in ([], [full], [final], [final, full], [full, full, final], [full, final, final]):
            with self.refused("frame"):
                decrypt(header + b"".join(frames), context("streamed"), KEYRING)

    def test_the_frame_length_is_1_byte_to_64_mib(self) -> None:
        end = FULL_FRAME_START - 16 - 32  # The commitment and the header tag follow it.
        self.assertEqual(STREAMED[end - 4 : end], u32(65536))
        for length, reason in [
            (0, "frame length"),
            (1, "header: the authentication tag"),  # A valid length gets as far as the tag.
            (64 * MIB, "header: the authentication tag"),
            (64 * MIB + 1, "frame length"),
        ]:
            with self.subTest(length), self.refused(reason):
                decrypt(STREAMED[: end - 4] + u32(length) + STREAMED[end:], context("streamed"), KEYRING)

    def test_a_wrong_context_is_refused(self) -> None:
        for name in ("with-context", "streamed"):
            right = context(name)
            without_empty_value = {key: value for key, value in right.items() if value}
            for wrong in ({}, without_empty_value, right | {b"table": b"other"}, right | {b"more": b""}):
                with self.subTest(name, context=wrong), self.refused("context is wrong"):
                    decrypt(ciphertext(name), wrong, KEYRING)
        with self.refused("context is wrong"):
            decrypt(ciphertext("no-context"), {b"table": b"invoices"}, KEYRING)

    def test_a_data_key_does_not_pass_for_a_small_ciphertext(self) -> None:
        start = STREAMED.index(b"\xc0\x4e\x56\x01" + key_id("streamed"))
        with self.refused("context is wrong"):
            decrypt(STREAMED[start : start + 96], context("streamed"), KEYRING)

    def test_a_wrong_key_or_version_is_refused(self) -> None:
        data = ciphertext("rotated-1")
        for key, version, reason in [
            (key_id("no-context"), 1, "ciphertext was changed"),
            (key_id("rotated-1"), 2, "ciphertext was changed"),
            (key_id("rotated-1"), 0, "version 0 is in neither"),
            (key_id("rotated-1"), 4, "version 4 is in neither"),
            (bytes(16), 1, "it is in neither"),
        ]:
            with self.refused(reason):
                decrypt(data[:4] + key + u32(version) + data[24:], {}, KEYRING)


class KeyringTest(TestCase):
    def test_a_wrong_operator_key_is_refused(self) -> None:
        with self.refused("does not match the shares"):
            Keyring([replace(OPERATOR_KEY, secret=bytes(32))], RECORDS)

    def test_the_record_of_another_key_is_refused(self) -> None:
        other = RECORDS[Kind.KEY.record_id(key_id("rotated-1"))]
        keyring = Keyring([OPERATOR_KEY], RECORDS | {Kind.KEY.record_id(key_id("no-context")): other})
        with self.refused("authentication tag"):
            decrypt(ciphertext("no-context"), {}, keyring)

    def test_wrong_and_unsupported_public_records_are_refused(self) -> None:
        root_wrap = Message(RECORDS[Kind.OPERATOR_KEY.record_id()].blob).blob(8)
        cases: list[tuple[Kind, Changes, str]] = [
            (Kind.SHARE_EPOCH, {5: [bytes(32)]}, "root check"),
            (Kind.OPERATOR_KEY, {8: [flip(root_wrap, -1)]}, "root key: the authentication tag"),
            (Kind.OPERATOR_KEY, {1: [2]}, "needs the shares of generation 2"),
            (Kind.OPERATOR_KEY, {13: []}, "does not support an X25519"),
            (Kind.DOMAIN_KEYS, {1: [9]}, "does not wrap the current"),
        ]
        for kind, changes, reason in cases:
            record = RECORDS[kind.record_id()]
            changed = replace(record, blob=edit(record.blob, changes))
            with self.subTest(reason), self.refused(reason):
                Keyring([OPERATOR_KEY], RECORDS | {kind.record_id(): changed})

    def test_a_version_from_vault_is_no_candidate(self) -> None:
        versions = [encode_field(2, material) for material in (b"first", b"second", b"third")]
        key = edit(b"", {7: versions, 9: [1], 19: [encode_field(4, 2)]})
        for version in (1, 2):
            with self.subTest(version), self.refused(f"version {version} decrypts only ciphertexts from Vault"):
                select_material(Message(key), version)
        self.assertEqual(select_material(Message(key), 3), b"third")
        with self.refused("does not support pending or extra"):
            select_material(Message(edit(key, {17: [encode_field(1, 2)]})), 2)

    def test_unusable_versions_are_refused(self) -> None:
        key = edit(b"", {7: [encode_field(1, 1)], 9: [1]})
        cases: list[tuple[Changes, int, str]] = [
            ({}, 1, "deleted or has expired"),
            ({9: [2]}, 1, "not a symmetric"),
            ({21: [b"hsm"]}, 1, "does not support .* key store"),
            ({15: [b""]}, 2, "does not support pending"),
            ({17: [encode_field(1, 1)]}, 1, "does not support pending or extra"),
        ]
        for changes, version, reason in cases:
            with self.subTest(reason), self.refused(reason):
                select_material(Message(edit(key, changes)), version)
