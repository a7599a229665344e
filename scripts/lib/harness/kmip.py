"""What a check of the agent's KMIP port needs if it has no KMIP client."""

import struct

# The actions of the agent's principal on the parent.
ACTIONS = [
    "kms:CreateStoredKey",
    "kms:GetStoredKey",
    "kms:ListStoredKeys",
    "kms:UpdateStoredKey",
    "kms:DestroyStoredKey",
    "kms:Encrypt",
    "kms:Decrypt",
]

# Types.
STRUCTURE = 1
INTEGER = 2
ENUMERATION = 5
TEXT = 7
# Tags.
BATCH_COUNT = 0x42000D
BATCH_ITEM = 0x42000F
OPERATION = 0x42005C
PROTOCOL_VERSION = 0x420069
VERSION_MAJOR = 0x42006A
VERSION_MINOR = 0x42006B
REQUEST_HEADER = 0x420077
REQUEST_MESSAGE = 0x420078
REQUEST_PAYLOAD = 0x420079
UNIQUE_IDENTIFIER = 0x420094
# Operations.
GET = 0x0A


def encode_get(stored_key_id: str) -> bytes:
    """A request in the TTLV of KMIP 1.0."""
    version = _structure(PROTOCOL_VERSION, _integer(VERSION_MAJOR, 1), _integer(VERSION_MINOR, 0))
    header = _structure(REQUEST_HEADER, version, _integer(BATCH_COUNT, 1))
    payload = _structure(REQUEST_PAYLOAD, _item(UNIQUE_IDENTIFIER, TEXT, stored_key_id.encode()))
    item = _structure(BATCH_ITEM, _item(OPERATION, ENUMERATION, struct.pack(">I", GET)), payload)
    return _structure(REQUEST_MESSAGE, header, item)


def _structure(tag: int, *items: bytes) -> bytes:
    return _item(tag, STRUCTURE, b"".join(items))


def _integer(tag: int, number: int) -> bytes:
    return _item(tag, INTEGER, struct.pack(">i", number))


def _item(tag: int, type_code: int, value: bytes) -> bytes:
    return struct.pack(">II", tag << 8 | type_code, len(value)) + value + bytes(-len(value) % 8)
