"""boto3 and the AWS Encryption SDK share a key between two accounts, under a longer load."""

import importlib
import logging
import sys
from typing import Any

from integrations.harness.cluster import Cluster
from integrations.tests.support.accounts import Boto3, SharedKey

NEEDS = ["aws-encryption-sdk"]


def main() -> None:
    cluster = Cluster("--accounts a,b")
    SharedKey(cluster, Boto3(), calls_min=100).check_every_way()
    SharedKey(cluster, EncryptionSdk(), calls_min=20).check_every_way()


class EncryptionSdk:
    def __init__(self) -> None:
        sys.path.append("bin/aws-encryption-sdk")
        # The SDK logs every exception, and the denials are expected.
        logging.getLogger("aws_encryption_sdk").addHandler(logging.NullHandler())
        self.client = importlib.import_module("aws_encryption_sdk").EncryptionSDKClient()
        providers = "aws_cryptographic_material_providers.mpl"
        config = importlib.import_module(f"{providers}.config").MaterialProvidersConfig()
        self.providers = importlib.import_module(providers).AwsCryptographicMaterialProviders(config=config)
        self.models = importlib.import_module(f"{providers}.models")

    def encrypt(self, kms: Any, key: str, plaintext: bytes) -> bytes:
        return self.client.encrypt(source=plaintext, keyring=self._keyring(kms, key))[0]

    def decrypt(self, kms: Any, key: str, ciphertext: bytes) -> bytes:
        return self.client.decrypt(source=ciphertext, keyring=self._keyring(kms, key))[0]

    def _keyring(self, kms: Any, key: str) -> Any:
        settings = self.models.CreateAwsKmsKeyringInput(kms_key_id=key, kms_client=kms)
        return self.providers.create_aws_kms_keyring(settings)
