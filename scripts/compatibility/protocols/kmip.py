"""Each operation of KMIP, at the agent. Items go by their tags, as in a client."""

from contextlib import ExitStack

from compatibility import kmip
from compatibility.kmip import Items, Operation, Tag
from compatibility.protocols.calls import Calls
from lib.harness import kmip as ttlv
from lib.harness.client import Client

MINOR_VERSIONS = range(5)
# The questions of Query: the operations and the types of objects.
QUERY_FUNCTIONS = (1, 2)
GCM = 9
MESSAGE = bytes(range(20))
EXTERNAL_ID = "old-17"


class Port:
    def __init__(self, calls: Calls, agent: kmip.Kmip) -> None:
        self._calls = calls
        self._agent = agent

    def send(self, name: str, request: bytes) -> Items:
        """Records the type of each item of the response, and the value of each number."""
        items = self._agent.send(request)
        self._calls.record(name, kmip.read_value(items, f"{kmip.ITEM}/{ttlv.RESULT_STATUS:x}"), None)
        for path, values in items.items():
            for value in values:
                kind = value.partition(" ")[0]
                self._calls.note(name, f"{path} has {value if kind in ('integer', 'enumeration') else kind}", "present")
        return items

    def call(self, operation: Operation, *payload: bytes, minor: int = 0) -> Items:
        return self.send(operation.name, ttlv.encode_request(operation, *payload, minor=minor))


def observe(calls: Calls, client: Client) -> None:
    kmip.create_principal(client)
    client.call(f"pki issue client {kmip.PRINCIPAL} --dir dev/pki --days 1")
    with ExitStack() as stack:
        port = Port(calls, kmip.start_agent(stack, client.as_principal(kmip.PRINCIPAL), "dev/n1/node"))
        functions = [ttlv.encode_enumeration(Tag.QUERY_FUNCTION, function) for function in QUERY_FUNCTIONS]
        for minor in MINOR_VERSIONS:
            port.send(f"QUERY (minor version {minor})", ttlv.encode_request(Operation.QUERY, *functions, minor=minor))
        port.call(Operation.DISCOVER_VERSIONS, minor=1)
        for kind, encode in [("secret", kmip.encode_register_secret), ("opaque", kmip.encode_register_opaque)]:
            registered = _read_id(port.send(f"REGISTER ({kind})", encode(kind, MESSAGE)))
            port.send(f"GET ({kind})", ttlv.encode_get(registered))
        imported = _read_id(port.send("IMPORT", kmip.encode_import(EXTERNAL_ID, MESSAGE)))
        calls.note("IMPORT", "keeps the identifier", imported == EXTERNAL_ID)
        port.send("IMPORT (taken identifier)", kmip.encode_import(EXTERNAL_ID, MESSAGE[1:]))
        port.send("GET (imported)", ttlv.encode_get(EXTERNAL_ID))

        key = _read_id(port.send("CREATE", kmip.encode_create("invoices")))
        port.send("CREATE (taken name)", kmip.encode_create("invoices"))
        port.send("GET", ttlv.encode_get(key))
        calls.note(
            "LOCATE", "finds the key", _read_id(port.call(Operation.LOCATE, kmip.encode_name("invoices"))) == key
        )
        port.call(Operation.ACTIVATE, kmip.encode_id(key))
        _change_attributes(port, kmip.encode_id(key))
        calls.note("DECRYPT", "returns the plaintext", _encrypt_and_decrypt(port, kmip.encode_id(key)) == MESSAGE)
        port.send("DESTROY (active)", ttlv.encode_request(Operation.DESTROY, kmip.encode_id(key)))
        port.send("REVOKE", kmip.encode_compromise(key))
        port.call(Operation.DESTROY, kmip.encode_id(key))
        port.send("GET (destroyed)", ttlv.encode_get(key))
        client.call(f"key disable {kmip.PARENT}")
        port.send("GET (disabled parent)", ttlv.encode_get(registered))


def _change_attributes(port: Port, key: bytes) -> None:
    port.call(Operation.ADD_ATTRIBUTE, key, kmip.encode_custom_attribute("first"))
    port.call(Operation.MODIFY_ATTRIBUTE, key, kmip.encode_custom_attribute("second"))
    port.call(Operation.GET_ATTRIBUTE_LIST, key)
    port.call(Operation.GET_ATTRIBUTES, key, minor=4)
    port.call(Operation.DELETE_ATTRIBUTE, key, ttlv.encode_text(ttlv.ATTRIBUTE_NAME, "x-host"))


def _encrypt_and_decrypt(port: Port, key: bytes) -> bytes:
    gcm = ttlv.encode_structure(Tag.CRYPTOGRAPHIC_PARAMETERS, ttlv.encode_enumeration(Tag.BLOCK_CIPHER_MODE, GCM))
    encrypted = port.call(Operation.ENCRYPT, key, gcm, ttlv.encode_item(Tag.DATA, ttlv.BYTES, MESSAGE), minor=4)
    parts = [
        ttlv.encode_item(tag, ttlv.BYTES, _read_bytes(encrypted, tag))
        for tag in (Tag.DATA, Tag.NONCE, Tag.AUTHENTICATION_TAG)
    ]
    return _read_bytes(port.call(Operation.DECRYPT, key, gcm, *parts, minor=4), Tag.DATA)


def _read_id(items: Items) -> str:
    return kmip.read_value(items, f"{kmip.PAYLOAD}/{ttlv.UNIQUE_IDENTIFIER:x}")


def _read_bytes(items: Items, tag: Tag) -> bytes:
    return bytes.fromhex(kmip.read_value(items, f"{kmip.PAYLOAD}/{tag:x}"))
