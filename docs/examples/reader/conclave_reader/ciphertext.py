"""Decrypts the output of `conclave encrypt` ("Ciphertext" and "Large data")."""

import hmac
from collections.abc import Mapping
from itertools import count
from typing import TypeAlias
from uuid import UUID

from cryptography.hazmat.primitives.hashes import SHA512
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from .crypto import DecryptionError, decrypt_gcm, decrypt_xaes
from .encoding import MIB, Cursor, u32, u64
from .errors import ReaderError, UnsupportedError, located, require
from .keyring import Keyring

CIPHERTEXT_BYTES_MAX = 256 * MIB
FRAME_BYTES_MAX = 64 * MIB
DIRECT_PLAINTEXT_BYTES_MAX = 4096
DIRECT_MAGIC = b"\xc0\x4e\x56"
SUITE = b"\x04\x78"
FINAL_FRAME = 0xFFFFFFFF
ENVELOPE_NAME = b"conclave-envelope"

Context: TypeAlias = Mapping[bytes, bytes]


def decrypt(data: bytes, context: Context, keyring: Keyring) -> bytes:
    """Returns the plaintext only after all of it is authenticated."""
    if data.startswith(b"\2"):
        return _decrypt_streamed(data, context, keyring)
    if data.startswith(b"vault:"):
        raise UnsupportedError("ciphertexts from Vault")
    return _decrypt_direct(data, context, keyring)


def _decrypt_direct(data: bytes, context: Context, keyring: Keyring) -> bytes:
    require(data.startswith(DIRECT_MAGIC), "this is not a ciphertext of Conclave; if it is base64, decode it first")
    cursor = Cursor(data)
    cursor.take(len(DIRECT_MAGIC))
    if cursor.integer(1) != 1:
        raise UnsupportedError("ciphertexts of another format than 1, such as those under a key store")
    key_id = UUID(bytes=cursor.take(16))
    version = cursor.integer(4)
    header = data[: cursor.offset]
    message = data[cursor.offset :]
    require(len(message) <= 24 + DIRECT_PLAINTEXT_BYTES_MAX + 16, "the ciphertext is too long for its format")

    aad = b"conclave/kms/ciphertext/v1" + header + u32(len(context))
    for name, value in sorted(context.items()):
        aad += u32(len(name)) + name + u32(len(value)) + value
    material = keyring.find_material(key_id, version)
    try:
        return decrypt_xaes(material, message, aad)
    except DecryptionError:
        raise ReaderError("the encryption context is wrong, or the ciphertext was changed") from None


def _decrypt_streamed(data: bytes, context: Context, keyring: Keyring) -> bytes:
    cursor = Cursor(data)
    cursor.take(1)
    if cursor.take(2) != SUITE:
        raise UnsupportedError("messages of another suite than 0x0478")
    message_id = cursor.take(32)
    header_context = _parse_context(cursor.field())
    if cursor.integer(2) != 1 or cursor.field() != b"aws-kms":
        raise UnsupportedError("messages with several data keys, or with one from another provider")
    cursor.field()  # The key's ARN. The header tag covers it, and the encrypted data key has the key id too.
    encrypted_data_key = cursor.field()
    require(cursor.integer(1) == 2, "the message is not framed")
    frame_length = cursor.integer(4)
    require(1 <= frame_length <= FRAME_BYTES_MAX, f"the frame length is not between 1 and {FRAME_BYTES_MAX:,} bytes")
    commitment = cursor.take(32)
    header = data[: cursor.offset]

    if ENVELOPE_NAME not in header_context:
        raise UnsupportedError("messages without conclave-envelope in their context")
    callers_pairs = {
        name: value
        for name, value in header_context.items()
        if name != ENVELOPE_NAME and not name.startswith(b"aws-crypto-")
    }
    require(callers_pairs == context, "the encryption context is wrong: it differs from the one in the header")
    with located("data key"):
        data_key = _decrypt_direct(encrypted_data_key, header_context, keyring)
        require(len(data_key) == 32, "it does not have 32 bytes")
    with located("header"):
        expected_commitment = HKDF(SHA512(), 32, message_id, b"COMMITKEY").derive(data_key)
        require(hmac.compare_digest(commitment, expected_commitment), "the key commitment is wrong")
        key = HKDF(SHA512(), 32, message_id, SUITE + b"DERIVEKEY").derive(data_key)
        decrypt_gcm(key, bytes(12), cursor.take(16), header)
    return _decrypt_frames(cursor, key, message_id, frame_length)


def _parse_context(data: bytes) -> Context:
    cursor = Cursor(data)
    pair_count = cursor.integer(2) if data else 0
    pairs = [(cursor.field(), cursor.field()) for _ in range(pair_count)]
    context = dict(pairs)
    require(cursor.at_end() and pairs == sorted(context.items()), "the context in the header is malformed")
    return context


def _decrypt_frames(cursor: Cursor, key: bytes, message_id: bytes, frame_length: int) -> bytes:
    plaintexts = []
    for sequence in count(1):
        with located(f"frame {sequence}"):
            marker = cursor.integer(4)
            is_final = marker == FINAL_FRAME
            require((cursor.integer(4) if is_final else marker) == sequence, "it has a wrong sequence number")
            iv = cursor.take(12)
            require(iv == bytes(8) + u32(sequence), "it has a wrong IV")
            length = cursor.integer(4) if is_final else frame_length
            require(length <= frame_length, "it is longer than the header allows")
            label = b"AWSKMSEncryptionClient Final Frame" if is_final else b"AWSKMSEncryptionClient Frame"
            aad = message_id + label + u32(sequence) + u64(length)
            plaintexts.append(decrypt_gcm(key, iv, cursor.take(length + 16), aad))
        if is_final:
            break
    require(cursor.at_end(), "data follows the final frame")
    return b"".join(plaintexts)
