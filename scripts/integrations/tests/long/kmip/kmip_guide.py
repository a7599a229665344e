"""The guide to KMIP, with OpenBao's seal and with pymongo in both modes."""

import runpy
from contextlib import nullcontext
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import Server, listens, ok, run
from integrations.tests.kmip.agent import PAGE, PARENT, SETUP, add_library
from integrations.tests.support import sealed_server
from integrations.tests.support.sealed_server import SealedServer

NEEDS = ["bao", "pymongo"]
BAO_ADDRESS = f"127.0.0.1:{sealed_server.PORT}"
# The guide has only the seal.
BAO_SETTINGS = f"""
storage "raft" {{ path = "bao-data" }}
listener "tcp" {{
  address     = "{BAO_ADDRESS}"
  tls_disable = true
}}
api_addr     = "http://{BAO_ADDRESS}"
cluster_addr = "https://127.0.0.1:8201"
"""
FIELD = "a secret field"


class KeyVault(list):
    """Stands in for the collection in which pymongo keeps its wrapped data keys, so that no database is needed."""

    def insert_one(self, document):
        self.append(document)

    def find(self, _):
        return nullcontext(self)


class EncryptedField:
    """FIELD, under a new data key that pymongo wraps through KMIP."""

    def __init__(self, delegated):
        from pymongo.encryption import Algorithm

        self.vault = KeyVault()
        with self._connect() as encryption:
            data_key = encryption.create_data_key("kmip", master_key={"delegated": delegated})
            self.ciphertext = encryption.encrypt(FIELD, Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random, data_key)
        self.stored_key_id = self.vault[0]["masterKey"]["keyId"]

    def decrypt(self):
        with self._connect() as encryption:
            return encryption.decrypt(self.ciphertext)

    def _connect(self):
        """A new instance has no data key in its cache, so it must call the agent."""
        from bson.codec_options import CodecOptions
        from pymongo import MongoClient
        from pymongo.encryption import ClientEncryption

        guide = runpy.run_path("mongodb.py")
        encryption = ClientEncryption(
            guide["kms_providers"], "keys.vault", MongoClient(connect=False), CodecOptions(), guide["kms_tls_options"]
        )
        encryption._io_callbacks.key_vault_coll = self.vault
        return encryption


def main():
    add_library("pymongo")
    Cluster("--nodes 1")
    with Guide(PAGE) as guide:
        guide.leave_to("scripts/integrations/tests/long/kmip/ceph.py", "Encrypt objects in Ceph")
        guide.leave_to("scripts/integrations/tests/long/kmip/kmip_move.py", "Move keys from another server")
        guide.leave_to("scripts/packaging/tests/lifecycle", "Run the agent as a service")
        guide.follow(*SETUP, "Encrypt fields in MongoDB", "Unseal OpenBao")
        fields = [check_pymongo(delegated) for delegated in (False, True)]
        bao = initialize_openbao()
        bao.restart()
        ok("OpenBao initializes, and unseals after a restart")

        check_disabled_parent(fields, bao)
        run(f"conclave key rotate {PARENT}")
        bao.restart()
        assert [field.decrypt() for field in fields] == [FIELD, FIELD]
        ok("after a rotation of the parent, OpenBao unseals and pymongo unwraps")

        guide.follow("Cut clients off", "Destroy a stored key")
    assert conclave(f"stored-key describe {PARENT} --name invoices")["state"] == "active"
    ok("the destroyed stored key is back, with its name and its state")


def check_pymongo(delegated):
    field = EncryptedField(delegated)
    assert field.decrypt() == FIELD
    # Without delegation, pymongo registers secret data of its own.
    stored = conclave(f"stored-key describe {PARENT} --id {field.stored_key_id}")
    assert stored["state"] == "active" and (stored["type"] == "AES-256") == delegated, stored
    ok(f"pymongo wraps and unwraps with delegated={delegated}, under a stored key of the type {stored['type']}")
    return field


def initialize_openbao():
    Path("bao.hcl").write_text(Path("bao.hcl").read_text() + BAO_SETTINGS)
    Path("bao-data").mkdir()
    server = Server("bao", "bao server -config bao.hcl")
    server.wait_until(lambda: listens(sealed_server.PORT))
    Path("recovery.json").write_text(run(f"bao operator init -address http://{BAO_ADDRESS} -format=json"))
    bao = SealedServer("bao", {})
    bao.server = server
    status = bao.client.send("GET", "sys/seal-status").json()
    assert status["type"] == "kmip", status
    return bao


def check_disabled_parent(fields, bao):
    from pymongo.errors import EncryptionError

    run(f"conclave key disable {PARENT}")
    for field in fields:
        try:
            field.decrypt()
        except EncryptionError as error:
            assert "DisabledException" in str(error), error
        else:
            raise AssertionError("pymongo has unwrapped a data key under a disabled parent")
    server = bao.start()
    server.wait_until(lambda: "DisabledException" in server.output() and listens(sealed_server.PORT))
    assert bao.client.send("GET", "sys/seal-status").json()["sealed"]
    run(f"conclave key enable {PARENT}")
    server.wait_until(bao.serves_the_secret)
    ok("under a disabled parent, pymongo fails, and a restarted OpenBao stays sealed until the parent is enabled")
