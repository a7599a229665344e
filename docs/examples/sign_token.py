import base64
import json
import os
import sys
import time

import boto3
from botocore.config import Config
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

ALGORITHMS = {
    "ES256": "ECDSA_SHA_256",
    "RS256": "RSASSA_PKCS1_V1_5_SHA_256",
    "PS256": "RSASSA_PSS_SHA_256",
    "EdDSA": "ED25519_SHA_512",
}
kms = boto3.client("kms", endpoint_url=os.environ["AWS_ENDPOINT_URL_KMS"], config=Config(proxies={}))


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def sign_token(alias: str, alg: str, claims: dict[str, object]) -> str:
    # Sign with the id, because the alias may move between the two calls.
    kid = kms.describe_key(KeyId=alias)["KeyMetadata"]["KeyId"]
    message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": alg, "kid": kid}, claims))
    signature = kms.sign(KeyId=kid, Message=message.encode(), SigningAlgorithm=ALGORITHMS[alg])["Signature"]
    if alg == "ES256":  # Sign returns DER, but a JWT has r and s with 32 bytes each
        signature = b"".join(number.to_bytes(32, "big") for number in decode_dss_signature(signature))
    return f"{message}.{encode(signature)}"


if __name__ == "__main__":
    alias, alg = sys.argv[1:]
    print(sign_token(alias, alg, {"sub": "ada", "aud": "shop", "exp": int(time.time()) + 900}))
