"""The key journal in SeaweedFS: keys from boto3 survive an outage of the store, and the loss of all disks."""

import json
import os
from typing import Any

import boto3
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from integrations.harness.cluster import Cluster, conclave, start_aws_agent
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.tests.support import backup_store
from integrations.tests.support.backup_store import LOCATION, BackupStore, wait_until_saved

NEEDS = ["weed"]
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
RSA = "RSAES_OAEP_SHA_256"


class Application:
    """Uses keys through an agent, and keeps everything that it has encrypted."""

    def __init__(self) -> None:
        agent = start_aws_agent()
        self.kms = boto3.client(
            "kms",
            endpoint_url=agent["AWS_ENDPOINT_URL"],
            region_name=agent["AWS_REGION"],
            aws_access_key_id=agent["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=agent["AWS_SECRET_ACCESS_KEY"],
        )
        self.ciphertexts: list[tuple[dict[str, Any], bytes]] = []

    def create(self, **options: str) -> str:
        return str(self.kms.create_key(**options)["KeyMetadata"]["Arn"])

    def state(self, key: str) -> str:
        return str(self.kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"])

    def import_material(self, key: str, **options: str) -> None:
        parameters = self.kms.get_parameters_for_import(KeyId=key, WrappingAlgorithm=RSA, WrappingKeySpec="RSA_2048")
        wrapped = serialization.load_der_public_key(parameters["PublicKey"]).encrypt(os.urandom(32), OAEP)
        self.kms.import_key_material(
            KeyId=key,
            ImportToken=parameters["ImportToken"],
            EncryptedKeyMaterial=wrapped,
            ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE",
            **options,
        )

    def encrypt(self, key: str, algorithm: str = "SYMMETRIC_DEFAULT") -> str | None:
        """Returns the id of the key's version."""
        plaintext = os.urandom(32)
        request = {"KeyId": key, "EncryptionAlgorithm": algorithm}
        request["CiphertextBlob"] = self.kms.encrypt(Plaintext=plaintext, **request)["CiphertextBlob"]
        self.ciphertexts.append((request, plaintext))
        return self.kms.decrypt(**request).get("KeyMaterialId")

    def rotate_and_encrypt(self, key: str) -> str | None:
        self.kms.rotate_key_on_demand(KeyId=key)
        return self.encrypt(key)


def main() -> None:
    store = BackupStore()
    cluster = Cluster(sections=backup_store.SECTION)
    app = Application()
    old = app.create()
    app.encrypt(old)
    run("conclave backup journal set follow")
    wait_until_saved(cluster)
    backup = conclave(f"backup create --to {LOCATION}")["id"]

    generated = app.create()
    app.kms.create_alias(AliasName="alias/late", TargetKeyId=generated)
    imported = app.create(Origin="EXTERNAL")
    app.import_material(imported)
    pair = app.create(KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT")
    app.encrypt(pair, RSA)
    versions = {app.encrypt(key) for key in (old, generated, imported)}
    app.import_material(imported, ImportType="NEW_KEY_MATERIAL")
    versions |= {app.rotate_and_encrypt(key) for key in (old, old, generated, imported)}
    assert len(versions) == 7, versions
    wait_until_saved(cluster)
    ok("after the backup, boto3 has created, imported and rotated keys, and the journal has saved them")

    late = outlast_outage(store, cluster, app, old)
    run(f"conclave backup verify {LOCATION}")
    cluster.wipe_and_restore(LOCATION, backup)

    assert {app.state(key) for key in (old, generated, imported, pair, late)} == {"Enabled"}
    for request, plaintext in app.ciphertexts:
        assert app.kms.decrypt(**request)["Plaintext"] == plaintext, request["KeyId"]
    assert app.kms.describe_key(KeyId="alias/late")["KeyMetadata"]["Arn"] == generated
    ok(f"after the loss of all disks, a restore decrypts all {len(app.ciphertexts)} ciphertexts")


def outlast_outage(store: BackupStore, cluster: Cluster, app: Application, old: str) -> str:
    """Returns a key that was created while the store was down."""
    run("conclave backup journal set require")
    version = app.encrypt(old)
    store.kill()
    assert app.rotate_and_encrypt(old) == version
    key = app.create()
    assert app.state(key) == "Creating"
    try:
        app.encrypt(key)
    except app.kms.exceptions.KMSInvalidStateException:
        pass
    else:
        raise AssertionError("an unsaved key has encrypted")

    def find_problem() -> Any:
        problems = json.loads(attempt("conclave doctor --output json").stdout)["problems"]
        return next((problem for problem in problems if problem["code"] == "journal-failing"), None)

    ok(f"without the store, the old key works and a new key waits: {wait_for('doctor', find_problem)['message']}")
    store.start()
    wait_until_saved(cluster)
    assert app.encrypt(old) != version
    app.encrypt(key)
    wait_for("the end of the problem", lambda: not find_problem())
    ok("the rotation and the new key complete when the store returns")
    return key
