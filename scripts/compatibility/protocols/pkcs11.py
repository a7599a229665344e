"""The messages of the PKCS#11 library, at the agent. A loaded library outlives an upgrade, so they keep version 1."""

import hashlib
import socket
import struct
from dataclasses import dataclass, replace
from io import BytesIO
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

from compatibility.protocols.calls import Calls
from compatibility.report import GateError
from lib.harness.client import Client
from lib.harness.waiting import DEADLINE_SECS

VERSION = 1
# Requests.
DESCRIBE = 1
PERFORM = 2
DESCRIBE_SLOTS = 3
# Responses.
OUTPUT = 2
# Values of attributes.
BYTES = 1
NUMBERS = 2
ID_BYTES = 32
SERIAL_BYTES = 8
CKA_CLASS = 0
CKA_PUBLIC_KEY_INFO = 0x129
# Each mechanism has a hash, a mask generation function and the length of a salt.
PSS_SHA256 = (0x0D, 0x250, 2, 32)
OAEP_SHA256 = (0x09, 0x250, 2, 0)
ECDSA = (0x1041, 0, 0, 0)
EDDSA = (0x1057, 0, 0, 0)
ECDH = (0x1050, 0, 0, 0)
# The flags of `key create`, by the label of the token.
KEYS = {
    "rsa": "--spec RSA_2048 --usage SIGN_VERIFY",
    "oaep": "--spec RSA_2048 --usage ENCRYPT_DECRYPT",
    "ecdsa": "--spec ECC_NIST_P256 --usage SIGN_VERIFY",
    "eddsa": "--spec ECC_NIST_EDWARDS25519 --usage SIGN_VERIFY",
}
# Two further keys share a token. Only the description of the slots has a key that derives.
SHARED_TOKEN = "shared"
SHARED_KEYS = {
    "ecdh": "--spec ECC_NIST_P256 --usage KEY_AGREEMENT",
    "ecdh-384": "--spec ECC_NIST_P384 --usage KEY_AGREEMENT",
}
MESSAGE = b"hello"


@dataclass(frozen=True)
class Token:
    label: bytes
    key_id: bytes
    public_key: object


class Reader(BytesIO):
    def number(self) -> int:
        return int(struct.unpack(">I", self.read(4))[0])

    def numbers(self, count: int) -> list[int]:
        return [self.number() for _ in range(count)]

    def string(self) -> bytes:
        return self.read(self.number())


def create_keys(client: Client) -> str:
    """Returns the agent's flags for the keys."""
    for label, flags in (KEYS | SHARED_KEYS).items():
        client.call(f"key create --alias {label} {flags}")
    keys = [*KEYS, *(f"{label}@{SHARED_TOKEN}" for label in SHARED_KEYS)]
    return " ".join(f"--pkcs11-key {key}" for key in keys)


def observe(calls: Calls, client: Client, path: Path) -> None:
    """A wrong signature raises an error."""
    described = _exchange(path, _encode(DESCRIBE))
    calls.record("Describe", described.number(), None)
    tokens = _read_tokens(calls, "Describe", described)
    calls.note("Describe", "further bytes", len(described.read()))

    def perform(name: str, token: Token, mechanism: tuple[int, ...], data: bytes) -> bytes:
        request = _encode(PERFORM, len(token.label)) + token.label + token.key_id + _encode(*mechanism, len(data))
        response = _exchange(path, request + data)
        variant = response.number()
        calls.record(f"Perform ({name})", variant if variant == OUTPUT else f"{variant} {response.number():#x}", None)
        return response.string() if variant == OUTPUT else b""

    digest, sha256 = hashlib.sha256(MESSAGE).digest(), hashes.SHA256()
    match [tokens[label].public_key for label in KEYS]:
        case [
            rsa.RSAPublicKey() as signing,
            rsa.RSAPublicKey() as encrypting,
            ec.EllipticCurvePublicKey() as curve,
            ed25519.Ed25519PublicKey() as edwards,
        ]:
            pss = padding.PSS(padding.MGF1(sha256), sha256.digest_size)
            signing.verify(perform("PSS", tokens["rsa"], PSS_SHA256, digest), MESSAGE, pss, sha256)
            ciphertext = encrypting.encrypt(MESSAGE, padding.OAEP(padding.MGF1(sha256), sha256, None))
            plaintext = perform("OAEP", tokens["oaep"], OAEP_SHA256, ciphertext)
            calls.note("Perform (OAEP)", "returns the plaintext", plaintext == MESSAGE)
            halves = struct.unpack("32s32s", perform("ECDSA", tokens["ecdsa"], ECDSA, digest))
            curve.verify(utils.encode_dss_signature(*map(int.from_bytes, halves)), MESSAGE, ec.ECDSA(sha256))
            edwards.verify(perform("EdDSA", tokens["eddsa"], EDDSA, MESSAGE), MESSAGE)
        case other:
            raise GateError(f"the tokens have the public keys {other}")

    deriving = _describe_slots(calls, path)["ecdh"]
    if not isinstance(deriving.public_key, ec.EllipticCurvePublicKey):
        raise GateError(f"the token for ECDH has the public key {deriving.public_key}")
    peer = ec.generate_private_key(ec.SECP256R1())
    point = peer.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint)
    secret = perform("ECDH", deriving, ECDH, point)
    calls.note("Perform (ECDH)", "returns the shared secret", secret == peer.exchange(ec.ECDH(), deriving.public_key))

    perform("damaged ciphertext", tokens["oaep"], OAEP_SHA256, bytes(len(ciphertext)))
    perform("other mechanism", tokens["ecdsa"], EDDSA, digest)
    perform("unknown token", replace(tokens["ecdsa"], key_id=bytes(ID_BYTES)), ECDSA, digest)
    client.call("key disable ecdsa")
    perform("disabled key", tokens["ecdsa"], ECDSA, digest)


def _describe_slots(calls: Calls, path: Path) -> dict[str, Token]:
    """Records the order of the slots and their keys. Returns the keys by their labels."""
    described = _exchange(path, _encode(DESCRIBE_SLOTS))
    calls.record("DescribeSlots", described.number(), None)
    tokens: dict[str, Token] = {}
    for slot in range(described.number()):
        label = described.string().decode()
        described.read(SERIAL_BYTES)
        keys = _read_tokens(calls, "DescribeSlots", described)
        calls.note("DescribeSlots", f"slot {slot}", f"{label} with {', '.join(keys)}")
        tokens |= keys
    calls.note("DescribeSlots", "further bytes", len(described.read()))
    return tokens


def _read_tokens(calls: Calls, call: str, reader: Reader) -> dict[str, Token]:
    tokens = [_read_token(calls, call, reader) for _ in range(reader.number())]
    return {token.label.decode(): token for token in tokens}


def _read_token(calls: Calls, call: str, reader: Reader) -> Token:
    """Records the token's mechanisms, and the attributes of its objects."""
    label, key_id = reader.string(), reader.read(ID_BYTES)
    name = f"{call} ({label.decode()})"
    key_bits, output_bytes, flags = reader.numbers(3)
    calls.note(name, "key bits", key_bits)
    calls.note(name, "output bytes", output_bytes)
    for flag in (1 << bit for bit in range(flags.bit_length()) if flags >> bit & 1):
        calls.note(name, f"mechanism flag {flag:#x}", "set")
    for _ in range(reader.number()):
        calls.note(name, f"mechanism {' '.join(map(hex, reader.numbers(4)))}", "accepted")
    public_key = None
    for _ in range(reader.number()):
        attributes = {reader.number(): _read_value(reader) for _ in range(reader.number())}
        (object_class,) = _describe(attributes[CKA_CLASS])
        for kind, value in attributes.items():
            for shown in _describe(value):
                calls.note(name, f"class {object_class}, attribute {kind:#x} has {shown}", "present")
        if isinstance(info := attributes.get(CKA_PUBLIC_KEY_INFO), bytes):
            public_key = serialization.load_der_public_key(info)
    return Token(label, key_id, public_key)


def _read_value(reader: Reader) -> bytes | list[int] | None:
    """A part of the private key has no value."""
    variant = reader.number()
    if variant == BYTES:
        return reader.string()
    return reader.numbers(reader.number()) if variant == NUMBERS else None


def _describe(value: bytes | list[int] | None) -> list[str]:
    """A single byte is a flag, and longer strings depend on the key. A list may grow."""
    if isinstance(value, bytes):
        return [f"flag {value.hex()}" if len(value) == 1 else "bytes"]
    return ["no value"] if value is None else [hex(number) for number in value]


def _encode(*numbers: int) -> bytes:
    return struct.pack(f">{len(numbers)}I", *numbers)


def _exchange(path: Path, body: bytes) -> Reader:
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as stream:
        connection.settimeout(DEADLINE_SECS)
        connection.connect(str(path))
        connection.sendall(bytes([VERSION]) + _encode(len(body)) + body)
        version, length = struct.unpack(">BI", stream.read(5))
        if version != VERSION:
            raise GateError(f"the agent answers with version {version}")
        return Reader(stream.read(length))
