"""The test vectors, and tools to damage them. Their keys are public, so a test can also sign what it has changed."""

import io
import json
import os
import tempfile
import unittest
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TypeAlias

from conclave_reader.__main__ import main
from conclave_reader.backup import read_backup
from conclave_reader.encoding import Message, encode_field
from conclave_reader.errors import ReaderError
from conclave_reader.keyring import Keyring
from conclave_reader.shares import combine_shares, read_share

VECTORS = Path(os.environ.get("CONCLAVE_VECTORS") or Path(__file__).resolve().parents[1] / "../../vectors")
MANIFEST = json.loads((VECTORS / "manifest.json").read_bytes())
REPOSITORY = VECTORS / MANIFEST["repository"]
SHARE_FILES = [VECTORS / name for name in MANIFEST["shares"]]
CIPHERTEXTS = {Path(vector["file"]).stem: vector for vector in MANIFEST["ciphertexts"]}
OPERATOR_KEY = combine_shares([read_share(path) for path in SHARE_FILES])
RECORDS = read_backup(REPOSITORY, [OPERATOR_KEY]).records
KEYRING = Keyring([OPERATOR_KEY], RECORDS)
BOM = b"\xef\xbb\xbf"

Changes: TypeAlias = Mapping[int, Sequence[int | bytes]]


class TestCase(unittest.TestCase):
    def refused(self, reason: str = "") -> AbstractContextManager[object]:
        return self.assertRaisesRegex(ReaderError, reason)

    def scratch(self) -> Path:
        return Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, data: bytes) -> Path:
        path = self.scratch() / "input"
        path.write_bytes(data)
        return path


@dataclass
class Result:
    status: int
    stdout: bytes
    stderr: str


def run(*arguments: str | Path) -> Result:
    stdout = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
    stderr = io.StringIO()
    with redirect_stdout(stdout), redirect_stderr(stderr):
        status = main([str(argument) for argument in arguments])
    return Result(status, stdout.buffer.getvalue(), stderr.getvalue())


def ciphertext(name: str) -> bytes:
    return Path(VECTORS, CIPHERTEXTS[name]["file"]).read_bytes()


def context(name: str) -> dict[bytes, bytes]:
    return {key.encode(): value.encode() for key, value in CIPHERTEXTS[name]["context"].items()}


def flip(data: bytes, offset: int) -> bytes:
    changed = bytearray(data)
    changed[offset] ^= 1
    return bytes(changed)


def edit(data: bytes, changes: Changes) -> bytes:
    """Replaces the values of some fields in a protobuf message. An empty list removes the field."""
    fields = {**Message(data).fields, **changes}
    return b"".join(encode_field(number, value) for number in sorted(fields) for value in fields[number])
