"""What a check of the agent's KMIP port needs if it has no KMIP client."""

import struct
from collections.abc import Iterator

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
ATTRIBUTE = 0x420008
ATTRIBUTE_NAME = 0x42000A
ATTRIBUTE_VALUE = 0x42000B
BATCH_COUNT = 0x42000D
BATCH_ITEM = 0x42000F
KEY_MATERIAL = 0x420043
OBJECT_TYPE = 0x420057
OPERATION = 0x42005C
PROTOCOL_VERSION = 0x420069
VERSION_MAJOR = 0x42006A
VERSION_MINOR = 0x42006B
REQUEST_HEADER = 0x420077
REQUEST_MESSAGE = 0x420078
REQUEST_PAYLOAD = 0x420079
RESULT_MESSAGE = 0x42007D
RESULT_REASON = 0x42007E
RESULT_STATUS = 0x42007F
TEMPLATE_ATTRIBUTE = 0x420091
UNIQUE_IDENTIFIER = 0x420094
# Operations.
CREATE = 0x01
GET = 0x0A
# Values.
SYMMETRIC_KEY = 2
AES = 3
GENERAL_FAILURE = 0x100
# The tag, the type and the length of an item.
HEADER_BYTES = 8


def encode_create() -> bytes:
    """A request for a key of AES-256."""
    template = _structure(
        TEMPLATE_ATTRIBUTE,
        _attribute("Cryptographic Algorithm", _enumeration(ATTRIBUTE_VALUE, AES)),
        _attribute("Cryptographic Length", _integer(ATTRIBUTE_VALUE, 256)),
    )
    return _request(CREATE, _enumeration(OBJECT_TYPE, SYMMETRIC_KEY), template)


def encode_get(stored_key_id: str) -> bytes:
    return _request(GET, _item(UNIQUE_IDENTIFIER, TEXT, stored_key_id.encode()))


def decode_values(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the tag and the value of each item that is no structure, at any depth."""
    while message:
        kind, length = struct.unpack_from(">II", message)
        value = message[HEADER_BYTES : HEADER_BYTES + length]
        if kind & 0xFF == STRUCTURE:
            yield from decode_values(value)
        else:
            yield kind >> 8, value
        message = message[HEADER_BYTES + length + -length % 8 :]


def _request(operation: int, *payload: bytes) -> bytes:
    """A request in the TTLV of KMIP 1.0."""
    version = _structure(PROTOCOL_VERSION, _integer(VERSION_MAJOR, 1), _integer(VERSION_MINOR, 0))
    header = _structure(REQUEST_HEADER, version, _integer(BATCH_COUNT, 1))
    item = _structure(BATCH_ITEM, _enumeration(OPERATION, operation), _structure(REQUEST_PAYLOAD, *payload))
    return _structure(REQUEST_MESSAGE, header, item)


def _attribute(name: str, value: bytes) -> bytes:
    return _structure(ATTRIBUTE, _item(ATTRIBUTE_NAME, TEXT, name.encode()), value)


def _enumeration(tag: int, number: int) -> bytes:
    return _item(tag, ENUMERATION, struct.pack(">I", number))


def _structure(tag: int, *items: bytes) -> bytes:
    return _item(tag, STRUCTURE, b"".join(items))


def _integer(tag: int, number: int) -> bytes:
    return _item(tag, INTEGER, struct.pack(">i", number))


def _item(tag: int, type_code: int, value: bytes) -> bytes:
    return struct.pack(">II", tag << 8 | type_code, len(value)) + value + bytes(-len(value) % 8)
