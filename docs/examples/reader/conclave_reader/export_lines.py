"""The JSON lines of exports and receipts, and the canonical protobuf of an entry ("Export")."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from itertools import count
from typing import Any, BinaryIO, TypeAlias

from .encoding import KIB, decode_text, encode_field
from .errors import ReaderError, located, require

LINE_BYTES_MAX = 512 * KIB
OUTCOMES = {"success": 1, "denied": 2, "refused": 3}

JsonObject: TypeAlias = dict[str, Any]
Shape: TypeAlias = "Scalar | list[Shape] | dict[str, Member]"


class Scalar(Enum):
    TEXT = "a string"
    BOOL = "true or false"
    U32 = "an unsigned integer of 32 bits"
    U64 = "an unsigned integer of 64 bits"
    BYTES = "pairs of lower-case hex digits"
    ID = "32 lower-case hex digits"
    HASH = "64 lower-case hex digits"
    OUTCOME = "success, denied or refused"


@dataclass(frozen=True)
class Member:
    """A member of a JSON object. Inside an entry, `number` is its field number in audit.proto."""

    shape: Shape
    number: int = 0
    is_omitted_if_empty: bool = False


PAIR = {"name": Member(Scalar.TEXT, 1), "value": Member(Scalar.TEXT, 2)}
CONDITION = {"key": Member(Scalar.TEXT, 1), "values": Member([Scalar.TEXT], 2)}
CHECK = {
    "action": Member(Scalar.TEXT, 1),
    "resource": Member(Scalar.TEXT, 2),
    "values": Member([CONDITION], 3),
    "allowed": Member(Scalar.BOOL, 4),
    "explanation": Member(Scalar.TEXT, 5),
}
SIGNATURE = {
    "approver": Member(Scalar.TEXT, 1),
    "certificate": Member(Scalar.BYTES, 2),
    "signature": Member(Scalar.BYTES, 3),
}
APPROVAL = {"statement": Member(Scalar.BYTES, 1), "signatures": Member([SIGNATURE], 2)}
ENTRY = {
    "time_ms": Member(Scalar.U64, 1),
    "request_id": Member(Scalar.TEXT, 2),
    "retry_of": Member(Scalar.TEXT, 3),
    "principal": Member(Scalar.TEXT, 4),
    "certificate_serial": Member(Scalar.TEXT, 5),
    "access_key_id": Member(Scalar.TEXT, 16, is_omitted_if_empty=True),
    "source_address": Member(Scalar.TEXT, 6),
    "node": Member(Scalar.TEXT, 7),
    "region": Member(Scalar.TEXT, 8),
    "action": Member(Scalar.TEXT, 9),
    "resources": Member([Scalar.TEXT], 10),
    "parameters": Member([PAIR], 11),
    "encryption_context": Member([PAIR], 12),
    "outcome": Member(Scalar.OUTCOME, 13),
    "reason": Member(Scalar.TEXT, 14),
    "decided_by": Member([Scalar.TEXT], 15),
    "roles": Member([Scalar.TEXT], 17, is_omitted_if_empty=True),
    "checks": Member([CHECK], 18, is_omitted_if_empty=True),
    "approval": Member(APPROVAL, 19, is_omitted_if_empty=True),
    "temporary_roles": Member([PAIR], 20, is_omitted_if_empty=True),
}
ENTRY_LINE = {
    "index": Member(Scalar.U64),
    "time_ms": Member(Scalar.U64),
    "session": Member(Scalar.U64),
    "sequence": Member(Scalar.U64),
    "revision": Member({"log_index": Member(Scalar.U64), "position": Member(Scalar.U32)}),
    "key": Member(Scalar.U32),
    "entry": Member(ENTRY),
    "salt": Member(Scalar.HASH),
    "commitment": Member(Scalar.HASH),
    "ciphertext_sha256": Member(Scalar.HASH),
    "hash": Member(Scalar.HASH),
}
EXPORT_HEADER = {
    "conclave_export": Member(Scalar.U32),
    "origin": Member(Scalar.TEXT),
    "domain_id": Member(Scalar.ID),
    "first": Member(Scalar.U64),
    "audit_key": Member(Scalar.TEXT),
    "start": Member({"hash": Member(Scalar.HASH), "frontier": Member([Scalar.HASH])}, is_omitted_if_empty=True),
}
RECEIPT_HEADER = {
    "conclave_receipt": Member(Scalar.U32),
    "previous_hash": Member(Scalar.HASH),
    "proof": Member([Scalar.HASH]),
}
CHECKPOINT_LINE = {"checkpoint": Member(Scalar.TEXT)}


def read_lines(file: BinaryIO) -> Iterator[JsonObject]:
    """Parses each line. The spelling must be exact, apart from a byte order mark and the line endings."""
    for number in count(1):
        data = file.readline(LINE_BYTES_MAX + 1)
        if not data:
            return
        with located(f"line {number}"):
            require(len(data) <= LINE_BYTES_MAX, f"it exceeds the limit of {LINE_BYTES_MAX:,} bytes")
            text = decode_text(data, allow_bom=number == 1).removesuffix("\r\n").removesuffix("\n")
            require(text.strip() != "", "it is empty")
            try:
                value = json.loads(text)
                respelled = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
            except (ValueError, RecursionError):
                raise ReaderError("it is not a complete JSON value; use the file as Conclave wrote it") from None
            require(isinstance(value, dict), "it is not a JSON object")
            # This also refuses a duplicate member, which two JSON parsers could read differently.
            require(respelled == text, "its JSON is spelled differently; use the file as Conclave wrote it")
        yield value


def check_shape(value: object, shape: Shape, name: str) -> None:
    """Requires exactly the members of the shape, in their order and with their types."""
    if isinstance(shape, Scalar):
        require(_is_scalar(value, shape), f"{name} must be {shape.value}")
    elif isinstance(shape, list):
        if not isinstance(value, list):
            raise ReaderError(f"{name} must be a list")
        for element in value:
            check_shape(element, shape[0], f"each of {name}")
    else:
        if not isinstance(value, dict):
            raise ReaderError(f"{name} must be an object")
        expected = [key for key, member in shape.items() if not member.is_omitted_if_empty or value.get(key)]
        require(list(value) == expected, f"{name} must have the members {', '.join(expected)}, in this order")
        for key in expected:
            check_shape(value[key], shape[key].shape, f"'{key}'")


def encode_message(value: JsonObject, members: dict[str, Member]) -> bytes:
    """Returns the canonical protobuf of an object that has passed `check_shape`."""
    fields: list[bytes] = []
    for key in sorted(value, key=lambda key: members[key].number):
        member = members[key]
        if isinstance(member.shape, list):
            fields += [encode_field(member.number, _wire_value(element, member.shape[0])) for element in value[key]]
        elif value[key]:
            fields.append(encode_field(member.number, _wire_value(value[key], member.shape)))
    return b"".join(fields)


def _wire_value(value: Any, shape: Shape) -> int | bytes:
    if isinstance(shape, dict):
        return encode_message(value, shape)
    if shape is Scalar.OUTCOME:
        return OUTCOMES[value]
    if shape is Scalar.BYTES:
        return bytes.fromhex(value)
    return value.encode() if isinstance(value, str) else int(value)


def _is_scalar(value: object, scalar: Scalar) -> bool:
    match scalar:
        case Scalar.TEXT:
            return isinstance(value, str)
        case Scalar.BOOL:
            return isinstance(value, bool)
        case Scalar.U32 | Scalar.U64:
            return type(value) is int and 0 <= value < (2**32 if scalar is Scalar.U32 else 2**64)
        case Scalar.BYTES:
            return isinstance(value, str) and len(value) % 2 == 0 and re.fullmatch("[0-9a-f]*", value) is not None
        case Scalar.ID | Scalar.HASH:
            pattern = "[0-9a-f]{32}" if scalar is Scalar.ID else "[0-9a-f]{64}"
            return isinstance(value, str) and re.fullmatch(pattern, value) is not None
        case Scalar.OUTCOME:
            return isinstance(value, str) and value in OUTCOMES
