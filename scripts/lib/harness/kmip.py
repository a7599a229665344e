"""What a check of the agent's KMIP port needs if it has no KMIP client."""

import ssl
import struct
from collections.abc import Iterator
from dataclasses import dataclass

from lib.harness import tls
from lib.harness.waiting import DEADLINE_SECS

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
BYTES = 8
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


@dataclass(frozen=True)
class Item:
    tag: int
    type_code: int
    value: bytes


def exchange(address: str, context: ssl.SSLContext, request: bytes, timeout_secs: float = DEADLINE_SECS) -> bytes:
    """Sends a request on a new connection, and returns the whole response."""
    with tls.connect(address, context, timeout_secs) as connection, connection.makefile("rb") as stream:
        connection.sendall(request)
        header = stream.read(HEADER_BYTES)
        length = int.from_bytes(header[4:])
        response = header + stream.read(length)
    if len(response) < HEADER_BYTES + length:
        raise ConnectionError("the agent has closed the connection")
    return response


def encode_create(*attributes: bytes) -> bytes:
    """A request for a key of AES-256."""
    template = encode_structure(
        TEMPLATE_ATTRIBUTE,
        encode_attribute("Cryptographic Algorithm", encode_enumeration(ATTRIBUTE_VALUE, AES)),
        encode_attribute("Cryptographic Length", encode_integer(ATTRIBUTE_VALUE, 256)),
        *attributes,
    )
    return encode_request(CREATE, encode_enumeration(OBJECT_TYPE, SYMMETRIC_KEY), template)


def encode_get(stored_key_id: str) -> bytes:
    return encode_request(GET, encode_text(UNIQUE_IDENTIFIER, stored_key_id))


def decode_values(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the tag and the value of each item that is no structure, at any depth."""
    for item in decode_items(message):
        if item.type_code == STRUCTURE:
            yield from decode_values(item.value)
        else:
            yield item.tag, item.value


def decode_items(message: bytes) -> Iterator[Item]:
    """Yields the outermost items."""
    while message:
        kind, length = struct.unpack_from(">II", message)
        yield Item(kind >> 8, kind & 0xFF, message[HEADER_BYTES : HEADER_BYTES + length])
        message = message[HEADER_BYTES + length + -length % 8 :]


def encode_request(operation: int, *payload: bytes, minor: int = 0) -> bytes:
    """A request in the TTLV of KMIP 1.`minor`."""
    version = encode_structure(PROTOCOL_VERSION, encode_integer(VERSION_MAJOR, 1), encode_integer(VERSION_MINOR, minor))
    header = encode_structure(REQUEST_HEADER, version, encode_integer(BATCH_COUNT, 1))
    item = encode_structure(
        BATCH_ITEM, encode_enumeration(OPERATION, operation), encode_structure(REQUEST_PAYLOAD, *payload)
    )
    return encode_structure(REQUEST_MESSAGE, header, item)


def encode_attribute(name: str, value: bytes) -> bytes:
    return encode_structure(ATTRIBUTE, encode_text(ATTRIBUTE_NAME, name), value)


def encode_enumeration(tag: int, number: int) -> bytes:
    return encode_item(tag, ENUMERATION, struct.pack(">I", number))


def encode_structure(tag: int, *items: bytes) -> bytes:
    return encode_item(tag, STRUCTURE, b"".join(items))


def encode_integer(tag: int, number: int) -> bytes:
    return encode_item(tag, INTEGER, struct.pack(">i", number))


def encode_text(tag: int, text: str) -> bytes:
    return encode_item(tag, TEXT, text.encode())


def encode_item(tag: int, type_code: int, value: bytes) -> bytes:
    return struct.pack(">II", tag << 8 | type_code, len(value)) + value + bytes(-len(value) % 8)
