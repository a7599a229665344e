import functools
import os

import boto3
from aws_cryptographic_material_providers.keystore import KeyStore
from aws_cryptographic_material_providers.keystore.config import KeyStoreConfig
from aws_cryptographic_material_providers.keystore.models import (
    CreateKeyInput,
    CreateKeyStoreInput,
    KMSConfigurationKmsKeyArn,
)
from aws_cryptographic_material_providers.mpl.models import CreateAwsKmsHierarchicalKeyringInput
from aws_cryptographic_material_providers.mpl.references import IKeyring
from encrypt_field import find_key, kms, providers, sdk

dynamodb = boto3.client("dynamodb", endpoint_url=os.environ["AWS_ENDPOINT_URL_DYNAMODB"], region_name="us-east-1")


def open_store(customer: str) -> KeyStore:
    config = KeyStoreConfig(
        ddb_client=dynamodb,
        ddb_table_name="branch-keys",
        logical_key_store_name="branch-keys",
        kms_client=kms,
        kms_configuration=KMSConfigurationKmsKeyArn(find_key(customer)),
    )
    return KeyStore(config)


def create_branch_key(customer: str) -> str:
    """Call this once for each customer, and save the returned id with the customer."""
    store = open_store(customer)
    store.create_key_store(CreateKeyStoreInput())  # creates the table, unless it exists
    return store.create_key(CreateKeyInput()).branch_key_identifier


@functools.cache  # the keyring holds the cache of branch keys, so keep it
def make_keyring(customer: str, branch_key_id: str, ttl_seconds: int = 300) -> IKeyring:
    settings = CreateAwsKmsHierarchicalKeyringInput(
        key_store=open_store(customer), branch_key_id=branch_key_id, ttl_seconds=ttl_seconds
    )
    return providers.create_aws_kms_hierarchical_keyring(settings)


if __name__ == "__main__":
    keyring, context = make_keyring("17", create_branch_key("17")), {"column": "email", "row": "1"}
    field, _ = sdk.encrypt(source=b"ada@example.com", keyring=keyring, encryption_context=context)
    plaintext, _ = sdk.decrypt(source=field, keyring=keyring, encryption_context=context)
    print(plaintext.decode())
