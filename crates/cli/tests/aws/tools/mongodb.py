"""MongoDB's field encryption: pymongo and libmongocrypt, with the key vault in memory instead of in a server."""

import contextlib
import os
from pathlib import Path

from bson.codec_options import CodecOptions
from pymongo import MongoClient
from pymongo.encryption import Algorithm, ClientEncryption

from harness import CA, CERT, ENDPOINTS, KEY, REGION, blocks, expect, make_key
from tools.ways import CLUSTER, SIGV4


class KeyVault(list):
    """The two methods of a collection that the driver calls."""

    def insert_one(self, document):
        self.append(document)

    def find(self, _):
        return contextlib.nullcontext(self)


def round_trip(what, encryption, master_key):
    encryption._io_callbacks.key_vault_coll = KeyVault()
    data_key = encryption.create_data_key("aws", master_key=master_key)
    encrypted = encryption.encrypt("a field", Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random, data_key)
    expect(what, encryption.decrypt(encrypted), "a field")


def with_an_access_key_as_in_the_guide():
    os.environ |= {name.upper(): value for name, value in SIGV4.credentials.items()}
    code = blocks("aws-clients.md", "py", "MongoDB's field encryption")[0].split("data_key = ")[0]
    names = {}
    exec(code.replace("kms-1.example.com:7443", SIGV4.endpoint.removeprefix("https://")), names)
    for name in SIGV4.credentials:
        del os.environ[name.upper()]
    round_trip("SigV4", names["encryption"], names["master_key"] | {"key": make_key()["Arn"]})


def with_a_certificate():
    both = CLUSTER / "both.pem"
    both.write_text(Path(CERT).read_text() + Path(KEY).read_text())
    providers = {"aws": {"accessKeyId": "unused", "secretAccessKey": "unused"}}
    tls = {"aws": {"tlsCAFile": CA, "tlsCertificateKeyFile": str(both)}}
    encryption = ClientEncryption(providers, "encryption.keys", MongoClient(connect=False), CodecOptions(), tls)
    round_trip("certificate", encryption, {"region": REGION, "key": make_key()["Arn"], "endpoint": ENDPOINTS[0].removeprefix("https://")})


SECTIONS = [with_an_access_key_as_in_the_guide, with_a_certificate]
