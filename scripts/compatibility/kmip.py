"""The KMIP port of `conclave agent`."""

import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from enum import IntEnum

from compatibility.report import GateError
from lib.harness import kmip as ttlv
from lib.harness import web
from lib.harness.client import Client, Json, policy
from lib.harness.serving import start_serving
from lib.harness.waiting import DEADLINE_SECS

# Released fixtures contain the agent's principal and the alias of the parent.
PRINCIPAL = "kmip"
PARENT = "alias/kmip"
ROLE = "stored-keys"
# The paths of a response's only batch item, and of that item's result.
ITEM = f"42007b/{ttlv.BATCH_ITEM:x}"
PAYLOAD = f"{ITEM}/42007c"
TYPE_NAMES = {ttlv.INTEGER: "integer", ttlv.ENUMERATION: "enumeration", ttlv.TEXT: "text", ttlv.BYTES: "bytes"}

# The items of a response: the values at each path of tags, such as `integer 256`. An attribute's tag is its name.
Items = dict[str, list[str]]


class Operation(IntEnum):
    REGISTER = 0x03
    LOCATE = 0x08
    GET_ATTRIBUTES = 0x0B
    GET_ATTRIBUTE_LIST = 0x0C
    ADD_ATTRIBUTE = 0x0D
    MODIFY_ATTRIBUTE = 0x0E
    DELETE_ATTRIBUTE = 0x0F
    ACTIVATE = 0x12
    REVOKE = 0x13
    DESTROY = 0x14
    QUERY = 0x18
    DISCOVER_VERSIONS = 0x1E
    ENCRYPT = 0x1F
    DECRYPT = 0x20
    IMPORT = 0x2A


class Tag(IntEnum):
    BLOCK_CIPHER_MODE = 0x420011
    CRYPTOGRAPHIC_PARAMETERS = 0x42002B
    NONCE = 0x42003D
    KEY_BLOCK = 0x420040
    KEY_FORMAT_TYPE = 0x420042
    KEY_VALUE = 0x420045
    NAME_TYPE = 0x420054
    NAME_VALUE = 0x420055
    OPAQUE_DATA_TYPE = 0x420059
    OPAQUE_DATA_VALUE = 0x42005A
    OPAQUE_OBJECT = 0x42005B
    QUERY_FUNCTION = 0x420074
    REVOCATION_REASON = 0x420081
    REVOCATION_REASON_CODE = 0x420082
    SECRET_DATA = 0x420085
    SECRET_DATA_TYPE = 0x420086
    DATA = 0x4200C2
    AUTHENTICATION_TAG = 0x4200FF


# Values of the standard's enumerations.
SECRET_DATA = 7
OPAQUE_OBJECT = 8
PASSWORD = 1
OPAQUE_FORMAT = 2
VENDOR_DATA_TYPE = 0x8000_0001
TEXT_NAME = 1
KEY_COMPROMISE = 2
ENCRYPT_AND_DECRYPT = 0x0C


@dataclass(frozen=True)
class Kmip:
    address: str
    tls: ssl.SSLContext

    def send(self, request: bytes) -> Items:
        items: Items = {}
        for path, value in _walk(ttlv.exchange(self.address, self.tls, request)):
            items.setdefault(path, []).append(value)
        return items

    def call(self, request: bytes) -> Json:
        """Returns the items of the payload, or `error` with the result reason."""
        items = self.send(request)
        if reason := items.get(f"{ITEM}/{ttlv.RESULT_REASON:x}"):
            return {"error": reason[0], "message": str(items.get(f"{ITEM}/{ttlv.RESULT_MESSAGE:x}"))}
        return {path.removeprefix(f"{PAYLOAD}/"): values for path, values in items.items() if path.startswith(PAYLOAD)}


def create_principal(client: Client) -> None:
    """Creates the parent, and a principal for its stored keys. No built-in role suffices."""
    client.call(f"key create --alias {PARENT}")
    client.write("stored-keys.json", policy({"Effect": "Allow", "Action": ttlv.ACTIONS}))
    client.call(f"role create {ROLE} --policy stored-keys.json")
    client.call(f"principal create {PRINCIPAL} --role {ROLE}")


def start_agent(stack: ExitStack, client: Client, server: str) -> Kmip:
    """Runs an agent until `stack` closes. It presents `SERVER.pem`, and admits the client's own certificate."""
    flags = (
        f"--kmip-listen 127.0.0.1:0 --kmip-key {PARENT} --kmip-tls-cert {server}.pem --kmip-tls-key {server}.key "
        f"--kmip-client {client.env['CONCLAVE_CLIENT_CERT']} --renew never --timeout {DEADLINE_SECS}"
    )
    endpoints = start_serving(stack, client, "kmip-agent", f"agent {flags}")
    return Kmip(endpoints["kmip_endpoint"].rpartition("/")[2], web.tls_context(client))


def read_value(items: Items, path: str) -> str:
    """The only value at `path`, without its type."""
    if len(items.get(path, [])) != 1:
        raise GateError(f"the KMIP response has no single item {path}: {items}")
    return items[path][0].partition(" ")[2]


def encode_id(stored_key_id: str) -> bytes:
    return ttlv.encode_text(ttlv.UNIQUE_IDENTIFIER, stored_key_id)


def encode_name(name: str) -> bytes:
    parts = [ttlv.encode_text(Tag.NAME_VALUE, name), ttlv.encode_enumeration(Tag.NAME_TYPE, TEXT_NAME)]
    return ttlv.encode_attribute("Name", ttlv.encode_structure(ttlv.ATTRIBUTE_VALUE, *parts))


def encode_custom_attribute(text: str) -> bytes:
    return ttlv.encode_attribute("x-host", ttlv.encode_text(ttlv.ATTRIBUTE_VALUE, text))


def encode_create(name: str) -> bytes:
    mask = ttlv.encode_integer(ttlv.ATTRIBUTE_VALUE, ENCRYPT_AND_DECRYPT)
    return ttlv.encode_create(encode_name(name), ttlv.encode_attribute("Cryptographic Usage Mask", mask))


def encode_register_secret(name: str, value: bytes) -> bytes:
    block = ttlv.encode_structure(
        Tag.KEY_BLOCK,
        ttlv.encode_enumeration(Tag.KEY_FORMAT_TYPE, OPAQUE_FORMAT),
        ttlv.encode_structure(Tag.KEY_VALUE, ttlv.encode_item(ttlv.KEY_MATERIAL, ttlv.BYTES, value)),
    )
    secret = ttlv.encode_structure(Tag.SECRET_DATA, ttlv.encode_enumeration(Tag.SECRET_DATA_TYPE, PASSWORD), block)
    return _encode_register(SECRET_DATA, name, secret)


def encode_register_opaque(name: str, value: bytes) -> bytes:
    return _encode_register(OPAQUE_OBJECT, name, _encode_opaque(value))


def encode_import(external_id: str, value: bytes) -> bytes:
    kind = ttlv.encode_attribute("Object Type", ttlv.encode_enumeration(ttlv.ATTRIBUTE_VALUE, OPAQUE_OBJECT))
    return ttlv.encode_request(Operation.IMPORT, encode_id(external_id), kind, _encode_opaque(value), minor=4)


def encode_compromise(stored_key_id: str) -> bytes:
    code = ttlv.encode_enumeration(Tag.REVOCATION_REASON_CODE, KEY_COMPROMISE)
    reason = ttlv.encode_structure(Tag.REVOCATION_REASON, code)
    return ttlv.encode_request(Operation.REVOKE, encode_id(stored_key_id), reason)


def _encode_opaque(value: bytes) -> bytes:
    return ttlv.encode_structure(
        Tag.OPAQUE_OBJECT,
        ttlv.encode_enumeration(Tag.OPAQUE_DATA_TYPE, VENDOR_DATA_TYPE),
        ttlv.encode_item(Tag.OPAQUE_DATA_VALUE, ttlv.BYTES, value),
    )


def _encode_register(object_type: int, name: str, content: bytes) -> bytes:
    template = ttlv.encode_structure(ttlv.TEMPLATE_ATTRIBUTE, encode_name(name))
    kind = ttlv.encode_enumeration(ttlv.OBJECT_TYPE, object_type)
    return ttlv.encode_request(Operation.REGISTER, kind, template, content)


def _walk(message: bytes, parent: str = "") -> Iterator[tuple[str, str]]:
    for item in ttlv.decode_items(message):
        step = f"{item.tag:x}"
        if item.tag == ttlv.ATTRIBUTE:
            step = dict(ttlv.decode_values(item.value))[ttlv.ATTRIBUTE_NAME].decode()
        if item.type_code == ttlv.STRUCTURE:
            yield from _walk(item.value, f"{parent}{step}/")
        else:
            yield f"{parent}{step}", f"{TYPE_NAMES.get(item.type_code, f'type-{item.type_code}')} {_show(item)}"


def _show(item: ttlv.Item) -> str:
    if item.type_code in (ttlv.INTEGER, ttlv.ENUMERATION):
        return str(int.from_bytes(item.value))
    return item.value.decode() if item.type_code == ttlv.TEXT else item.value.hex()
