"""Every ciphertext of one multi-region key so far, and the check that each copy decrypts them."""

import logging
import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import aws_encryption_sdk
import boto3
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders, models
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_cryptographic_material_providers.mpl.references import IClientSupplier
from domains import ACCOUNT, expect, refused

THREADS = 8
CONTEXT = {"tenant": "a"}
SDK = aws_encryption_sdk.EncryptionSDKClient()
# A signature adds nothing for the KMS, and costs time.
SUITE = aws_encryption_sdk.Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY
PROVIDERS = AwsCryptographicMaterialProviders(config=MaterialProvidersConfig())
REFUSALS = {
    "absent": "NotFoundException",
    "Disabled": "DisabledException",
    "PendingImport": "KMSInvalidStateException",
    "PendingDeletion": "KMSInvalidStateException",
    "PendingReplicaDeletion": "KMSInvalidStateException",
}

logging.getLogger("aws_encryption_sdk").addHandler(logging.NullHandler())


@dataclass
class Entry:
    plaintext: str
    ciphertext: bytes
    # During a split, the only domain that has the version.
    only_in: str | None


class Supplier(IClientSupplier):
    """For a name that is no region of AWS, the SDK's own supplier returns a client of the default region."""

    def get_client(self, param):
        return boto3.client("kms", region_name=param.region)


def arn(name, key_id):
    return f"arn:aws:kms:{name}:{ACCOUNT}:key/{key_id}"


def keyrings(client, name, key_id):
    """The four multi-region keyrings, each confined to one domain. The first two also encrypt."""
    key, account = arn(name, key_id), models.DiscoveryFilter(account_ids=[ACCOUNT], partition="aws")
    supplier = None if name in boto3.Session().get_available_regions("kms") else Supplier()
    return [
        PROVIDERS.create_aws_kms_mrk_keyring(models.CreateAwsKmsMrkKeyringInput(kms_key_id=key, kms_client=client)),
        PROVIDERS.create_aws_kms_mrk_multi_keyring(
            models.CreateAwsKmsMrkMultiKeyringInput(generator=key, client_supplier=supplier)
        ),
        PROVIDERS.create_aws_kms_mrk_discovery_keyring(
            models.CreateAwsKmsMrkDiscoveryKeyringInput(kms_client=client, region=name, discovery_filter=account)
        ),
        PROVIDERS.create_aws_kms_mrk_discovery_multi_keyring(
            models.CreateAwsKmsMrkDiscoveryMultiKeyringInput(
                regions=[name], discovery_filter=account, client_supplier=supplier
            )
        ),
    ]


class Ledger:
    def __init__(self, domains, key_id, terraform=None):
        self.kms, self.key_id, self.terraform = domains.kms, key_id, terraform
        self.keyrings = {name: keyrings(client, name, key_id) for name, client in self.kms.items()}
        # The ciphertexts of Encrypt, and the messages of the Encryption SDK.
        self.blobs, self.messages = [], []
        self.used_versions = set()
        self.is_split = False
        self.checks = self.decryptions = 0

    def check(self, views):
        """Each usable copy encrypts, and decrypts everything so far. Each other copy refuses both."""
        self.checks += 1
        states = {name: view.split()[0] for name, view in views.items()}
        usable = [name for name, state in states.items() if state not in REFUSALS]
        for name in usable:
            self._encrypt(name, views[name].split()[2])
        if self.terraform and usable:
            self._use_terraform(usable)
        for name, state in states.items():
            if name in usable:
                self._decrypt(name)
                continue
            refused(REFUSALS[state], "", self.kms[name].encrypt, KeyId=self.key_id, Plaintext="a")
            for entry in self.blobs[-1:]:
                arguments = {"KeyId": self.key_id, "CiphertextBlob": entry.ciphertext, "EncryptionContext": CONTEXT}
                refused(REFUSALS[state], "", self.kms[name].decrypt, **arguments)

    def end_split(self):
        self.is_split = False
        for entry in self.blobs + self.messages:
            entry.only_in = None

    def _entry(self, name, plaintext, ciphertext):
        return Entry(plaintext, ciphertext, name if self.is_split else None)

    def _encrypt(self, name, version):
        text = os.urandom(16).hex()
        answer = self.kms[name].encrypt(KeyId=self.key_id, Plaintext=text, EncryptionContext=CONTEXT)
        self.blobs.append(self._entry(name, text, answer["CiphertextBlob"]))
        # The Encryption SDK is slow, so each copy makes one message with each version.
        if (name, version) not in self.used_versions:
            self.used_versions.add((name, version))
            keyring = self.keyrings[name][int(version[1:]) % 2]
            message, _ = SDK.encrypt(source=text, keyring=keyring, encryption_context=CONTEXT, algorithm=SUITE)
            self.messages.append(self._entry(name, text, message))

    def _decrypt_blob(self, name, entry):
        arguments = {"CiphertextBlob": entry.ciphertext, "EncryptionContext": CONTEXT}
        if entry.only_in not in (None, name):
            refused("InvalidCiphertextException", "", self.kms[name].decrypt, **arguments)
            return False
        answer = self.kms[name].decrypt(**arguments)
        wanted = entry.plaintext, arn(name, self.key_id)
        expect(f"a ciphertext in {name}", (answer["Plaintext"].decode(), answer["KeyId"]), wanted)
        return True

    def _decrypt(self, name):
        with ThreadPoolExecutor(THREADS) as threads:
            self.decryptions += sum(threads.map(partial(self._decrypt_blob, name), self.blobs))
        for number, entry in enumerate(self.messages):
            if entry.only_in in (None, name):
                # A message meets another keyring in each check.
                keyring = self.keyrings[name][(number + self.checks) % 4]
                plaintext, _ = SDK.decrypt(source=entry.ciphertext, keyring=keyring)
                expect(f"message {number} in {name}", plaintext.decode(), entry.plaintext)
                self.decryptions += 1

    def _use_terraform(self, usable):
        text = os.urandom(16).hex()
        readable = {name: [entry for entry in self.blobs if entry.only_in in (None, name)] for name in usable}
        ciphertexts = {name: [entry.ciphertext for entry in entries] for name, entries in readable.items()}
        for name, (ciphertext, plaintexts) in self.terraform.use(self.key_id, CONTEXT, text, ciphertexts).items():
            expect(f"Terraform in {name}", plaintexts, [entry.plaintext for entry in readable[name]])
            self.decryptions += len(plaintexts)
            self.blobs.append(self._entry(name, text, ciphertext))
