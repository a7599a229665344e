import os

import boto3
from botocore.config import Config
from tink import aead
from tink.integration import awskms

kms = boto3.client("kms", endpoint_url=os.environ["AWS_ENDPOINT_URL_KMS"], config=Config(proxies={}))
aead.register()


def make_cipher(customer: str) -> aead.Aead:
    arn = kms.describe_key(KeyId=f"alias/customer-{customer}")["KeyMetadata"]["Arn"]
    key = awskms.new_client(boto3_client=kms).get_aead(f"aws-kms://{arn}")
    return aead.KmsEnvelopeAead(aead.aead_key_templates.AES256_GCM, key)


if __name__ == "__main__":
    cipher = make_cipher("17")
    field = cipher.encrypt(b"ada@example.com", b"email/1")
    print(cipher.decrypt(field, b"email/1").decode())
