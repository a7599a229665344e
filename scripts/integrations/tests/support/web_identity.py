"""An issuer of JWTs with a key for each algorithm, and helpers for STS."""

import base64
import json
import os
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree

from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from integrations.harness.cluster import Cluster

from lib.harness.issuer import sign, valid_claims, write_key_set
from lib.harness.web import send

ROLES = "arn:aws:iam::000000000000:role/"


def read_token(token):
    """Returns the header and the claims."""
    return [json.loads(base64.urlsafe_b64decode(part + "==")) for part in token.split(".")[:2]]


class Issuer:
    """Writes its keys to jwks.json."""

    def __init__(self):
        self.keys = {
            "rsa": rsa.generate_private_key(65537, 2048),
            "ES256": ec.generate_private_key(ec.SECP256R1()),
            "ES384": ec.generate_private_key(ec.SECP384R1()),
        }
        Path("jwks.json").write_text(write_key_set(self.keys))

    def token(self, alg="RS256", **changes):
        kid = alg if alg in self.keys else "rsa"
        return sign(self.keys[kid], {"alg": alg, "kid": kid}, valid_claims() | changes)


def assume(cluster, token, more="", **changes):
    """Posts the form once. Returns the status with the code of an error."""
    form = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": ROLES + "app", "RoleSessionName": "test"}
    form |= {"WebIdentityToken": token} | changes
    body = urlencode({name: value for name, value in form.items() if value is not None}) + more
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    response = send("POST", f"https://{cluster.nodes[0].sigv4}/", body.encode(), headers, cluster.ca)
    assert token.encode() not in response.body
    assert response.status == 200 or "conclave-revision" not in response.headers
    return f"{response.status} {ElementTree.fromstring(response.body).findtext('.//{*}Code', 'ok')}"


def error_of(call, **parameters):
    """Returns the text of the error of a boto3 call that must fail."""
    try:
        call(**parameters)
    except ClientError as error:
        return str(error)
    raise AssertionError(f"{call.__name__} has succeeded")


def act_as_pod(cluster: Cluster, role: str) -> None:
    """From now on, AWS clients log in by themselves at the second node, with the file `token`."""
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]:
        del os.environ[name]
    os.environ.update(
        AWS_ROLE_ARN=ROLES + role,
        AWS_WEB_IDENTITY_TOKEN_FILE="token",
        AWS_ENDPOINT_URL_STS=f"https://{cluster.nodes[1].sigv4}",
        AWS_CA_BUNDLE=cluster.ca,
        AWS_DEFAULT_REGION="local",
    )
