import tempfile
import unittest
from pathlib import Path

from compatibility.surface.protos import compare_protos, read_protos

BODY = """
service Kms { rpc Encrypt(Request) returns (Request); }
enum State { STATE_ON = 0; STATE_OFF = 1; }
message Request {
  string key_id = 1;
  bytes plaintext = 2;
  map<string, string> context = 3;
  oneof target { string alias = 4; uint64 number = 5; }
  string region = 6;
  reserved 7;
}
"""
PUBLIC = "conclave.v1"
STORED = "conclave.store.v1"


def compile_proto(package, body):
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "test.proto").write_text(f'syntax = "proto3"; package {package}; {body}')
        return read_protos(Path(folder))


class ProtoTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.released = {package: compile_proto(package, BODY) for package in (PUBLIC, STORED)}

    def breaks(self, package, *edits):
        body = BODY
        for old, new in edits:
            self.assertIn(old, body)
            body = body.replace(old, new)
        return compare_protos(self.released[package], compile_proto(package, body))

    def test_additions_pass(self):
        edits = [
            ("reserved 7;", "reserved 7; bool dry_run = 8;"),
            ("STATE_OFF = 1;", "STATE_OFF = 1; STATE_NEW = 2;"),
            ("service Kms {", "service Kms { rpc Sign(Request) returns (Request);"),
        ]
        self.assertEqual(self.breaks(PUBLIC, *edits), [])

    def test_a_renumbered_field_fails(self):
        for package in (PUBLIC, STORED):
            breaks = self.breaks(package, ("plaintext = 2;", "plaintext = 9; reserved 2;"))
            self.assertEqual(breaks, [f"{package}.Request.plaintext is renumbered from #2 to #9"])

    def test_stored_fields_of_one_type_cannot_swap_numbers(self):
        self.assertEqual(len(self.breaks(STORED, ("key_id = 1", "key_id = 6"), ("region = 6", "region = 1"))), 2)

    def test_each_change_of_the_encoding_fails(self):
        for edit in [
            ("bytes plaintext", "string plaintext"),
            ("string region", "repeated string region"),
            ("map<string, string>", "map<string, bytes>"),
            ("uint64 number = 5; }", "} uint64 number = 5;"),
            ("STATE_OFF = 1", "STATE_OFF = 2"),
            ("returns (Request)", "returns (stream Request)"),
            ("rpc Encrypt", "rpc Seal"),
            ("string region = 6;", ""),
            ("reserved 7;", "bool reused = 7;"),
        ]:
            with self.subTest(edit):
                self.assertEqual(len(self.breaks(STORED, edit)), 1)

    def test_only_stored_fields_may_be_renamed_or_reserved(self):
        edits = [("key_id", "key"), ("string region = 6;", "reserved 6;"), ("STATE_OFF", "STATE_DISABLED")]
        self.assertEqual(self.breaks(STORED, *edits), [])
        self.assertEqual(len(self.breaks(PUBLIC, *edits)), 3)

    def test_a_changed_name_in_the_aws_api_fails(self):
        self.assertEqual(len(self.breaks(PUBLIC, ("key_id = 1", 'key_id = 1 [json_name = "Key"]'))), 1)
