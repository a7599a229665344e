import functools
import os

import aws_encryption_sdk
import boto3
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_cryptographic_material_providers.mpl.models import CreateAwsKmsKeyringInput
from aws_cryptographic_material_providers.mpl.references import IKeyring
from botocore.config import Config

kms = boto3.client("kms", endpoint_url=os.environ["AWS_ENDPOINT_URL_KMS"], config=Config(proxies={}))
providers = AwsCryptographicMaterialProviders(MaterialProvidersConfig())
sdk = aws_encryption_sdk.EncryptionSDKClient()


@functools.cache
def find_key(customer: str) -> str:
    """The SDK decrypts only with a key's ARN, not with its alias."""
    return kms.describe_key(KeyId=f"alias/customer-{customer}")["KeyMetadata"]["Arn"]


def make_keyring(customer: str) -> IKeyring:
    return providers.create_aws_kms_keyring(CreateAwsKmsKeyringInput(kms_key_id=find_key(customer), kms_client=kms))


if __name__ == "__main__":
    keyring, context = make_keyring("17"), {"column": "email", "row": "1"}
    field, _ = sdk.encrypt(source=b"ada@example.com", keyring=keyring, encryption_context=context)
    plaintext, _ = sdk.decrypt(source=field, keyring=keyring, encryption_context=context)
    print(plaintext.decode())
