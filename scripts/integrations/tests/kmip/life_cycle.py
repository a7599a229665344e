"""The life of each type of object, in one version of KMIP."""

import os
import struct

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from integrations.tests.kmip.client import AES, CBC, Client, attribute, reason_of
from kmip.core import enums

VERSIONS = ["1.0", "1.1", "1.2", "1.3", "1.4"]
# The two numbers of the version, which is the first field in the header of a response.
RESPONSE_VERSION = struct.Struct(">32xi12xi")
GCM = {"cryptographic_algorithm": AES, "block_cipher_mode": enums.BlockCipherMode.GCM, "tag_length": 16}
# One block, so that its padding fills a second block.
PLAINTEXT = b"sixteen bytes..."


def check_version(version):
    # Old clients also have an old TLS.
    tls = "TLSv1.2" if version < "1.2" else "TLSv1.3"
    with Client(version=version, ssl_version="PROTOCOL_TLSv1_2" if tls == "TLSv1.2" else None) as client:
        assert client.proxy.socket.version() == tls, client.proxy.socket.version()
        answered_in = record_versions(client)
        check_server(client, version)
        check_attributes(client, version)
        check_encryption(client, version)

        name = f"created in {version}"
        uid = client.create(AES, 256, name=name)
        value = client.get(uid).value
        assert len(value) == 32 and any(value)
        check_life(client, uid, name, value, "SYMMETRIC_KEY")
        for register, length, object_type in [
            (client.register_key, 16, "SYMMETRIC_KEY"),
            (client.register_secret, 4096, "SECRET_DATA"),
            (client.register_opaque, 1, "OPAQUE_DATA"),
        ]:
            # Each object takes the name that the destruction of the one before has freed.
            value = os.urandom(length)
            check_life(client, register(value, name), name, value, object_type)
        assert answered_in == {version}, answered_in


def record_versions(client):
    """Returns a set that collects the version of each response."""
    versions, read = set(), client.proxy.protocol.read

    def read_and_record():
        response = read()
        major, minor = RESPONSE_VERSION.unpack_from(response.buffer)
        versions.add(f"{major}.{minor}")
        return response

    client.proxy.protocol.read = read_and_record
    return versions


def check_server(client, version):
    operations = client.proxy.query(query_functions=[enums.QueryFunction.QUERY_OPERATIONS]).operations
    assert enums.Operation.GET in operations, operations
    assert (enums.Operation.ENCRYPT in operations) == (version >= "1.2"), operations
    if version >= "1.1":
        assert client.versions() == VERSIONS[::-1], client.versions()


def check_attributes(client, version):
    given = {"x-version": version, "Operation Policy Name": "default", "Contact Information": "storage team"}
    # KMIP 1.2 has introduced this attribute.
    newer = attribute("Original Creation Date", 1_000_000_000)
    uid = client.create_key(newer, *(attribute(name, value) for name, value in given.items()))
    found = client.attributes(uid)
    assert given.items() <= found.items(), found
    assert found["Cryptographic Algorithm"] == "AES" and found["Cryptographic Length"] == 256, found
    assert ("Original Creation Date" in found) == (version >= "1.2"), found
    assert client.get_attribute_list(uid) == sorted(found)

    assert client.locate(attributes=[attribute("x-version", version)]) == [uid]
    client.modify(uid, "x-version", "changed")
    assert client.locate(attributes=[attribute("x-version", version)]) == []
    assert client.attributes(uid, "x-version") == {"x-version": "changed"}
    client.delete(uid, "x-version")
    assert client.attributes(uid, "x-version") == {}


def check_encryption(client, version):
    """Compares the agent's ciphertexts with those of another implementation."""
    key = os.urandom(32)
    uid = client.register_key(key, f"cipher of {version}")
    client.activate(uid)
    if version < "1.2":
        assert reason_of(client.encrypt, PLAINTEXT, uid, CBC) == "OPERATION_NOT_SUPPORTED"
        return
    ciphertext, iv = client.encrypt(PLAINTEXT, uid, CBC)
    assert Cipher(algorithms.AES(key), modes.CBC(iv)).decryptor().update(ciphertext) == PLAINTEXT + b"\x10" * 16
    assert client.decrypt(ciphertext, uid, CBC, iv) == PLAINTEXT
    assert client.encrypt(PLAINTEXT, uid, CBC)[1] != iv

    nonce = os.urandom(12)
    expected = AESGCM(key).encrypt(nonce, PLAINTEXT, None)
    ciphertext = client.encrypt(PLAINTEXT, uid, GCM, nonce)[0]
    if version == "1.4":
        # The tag has a field of its own, which PyKMIP's client drops. OpenBao's seal uses that field.
        assert ciphertext == expected[:-16]
    else:
        assert ciphertext == expected
        assert client.decrypt(ciphertext, uid, GCM, nonce) == PLAINTEXT
        assert reason_of(client.decrypt, ciphertext[::-1], uid, GCM, nonce) == "CRYPTOGRAPHIC_FAILURE"


def check_life(client, uid, name, value, object_type):
    def check(state):
        found = client.attributes(uid)
        expected = {"Unique Identifier": uid, "Name": name, "Object Type": object_type, "State": state}
        assert expected.items() <= found.items(), f"{found} lacks some of {expected}"
        fetched = client.get(uid)
        assert fetched.object_type.name == object_type and fetched.value == value, f"{object_type}, {state}"
        assert client.find(name) == [uid]

    check("PRE_ACTIVE")
    client.activate(uid)
    check("ACTIVE")
    assert reason_of(client.destroy, uid) == "PERMISSION_DENIED"

    client.modify(uid, "Name", "another name")
    assert client.find(name) == [] and client.find("another name") == [uid]
    client.modify(uid, "Name", name)

    client.deactivate(uid)
    check("DEACTIVATED")
    client.compromise(uid)
    check("COMPROMISED")
    client.destroy(uid)
    assert reason_of(client.get, uid) == "ITEM_NOT_FOUND"
    assert client.find(name) == [] and uid not in client.locate()
