"""An issuer of JWTs that shares no code with the node's verifier, and helpers for STS."""

import base64
import hmac
import json
import time
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree

from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from lib.harness.web import send

ROLES = "arn:aws:iam::000000000000:role/"


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def read_token(token):
    """Returns the header and the claims."""
    return [json.loads(base64.urlsafe_b64decode(part + "==")) for part in token.split(".")[:2]]


def sign(key, header, claims):
    message = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
    return f"{message}.{encode(_signature(key, header['alg'], message.encode()))}"


class Issuer:
    """Writes its keys to jwks.json."""

    URL = "https://issuer.test"

    def __init__(self):
        self.keys = {
            "rsa": rsa.generate_private_key(65537, 2048),
            "ES256": ec.generate_private_key(ec.SECP256R1()),
            "ES384": ec.generate_private_key(ec.SECP384R1()),
        }
        Path("jwks.json").write_text(json.dumps({"keys": [_jwk(key) | {"kid": kid} for kid, key in self.keys.items()]}))

    def token(self, alg="RS256", **changes):
        kid = alg if alg in self.keys else "rsa"
        claims = {"iss": self.URL, "sub": "pod:a", "aud": "conclave", "exp": int(time.time()) + 3600}
        return sign(self.keys[kid], {"alg": alg, "kid": kid}, claims | changes)


def share_flags(cluster):
    return " ".join(f"--share-file {file}" for file in cluster.shares[:3])


def assume(cluster, token, more="", **changes):
    """Posts the form once. Returns the status with the code of an error."""
    form = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": ROLES + "app", "RoleSessionName": "test"}
    body = urlencode(form | {"WebIdentityToken": token} | changes) + more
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


def _jwk(key):
    numbers, size = key.public_key().public_numbers(), key.key_size // 8
    if isinstance(key, rsa.RSAPrivateKey):
        return {"kty": "RSA", "e": "AQAB", "n": encode(numbers.n.to_bytes(size))}
    x, y = (encode(number.to_bytes(size)) for number in (numbers.x, numbers.y))
    return {"kty": "EC", "crv": f"P-{key.key_size}", "x": x, "y": y}


def _signature(key, algorithm, message):
    if algorithm == "none":
        return b""
    digest = getattr(hashes, f"SHA{algorithm[2:]}")()
    match algorithm[:2]:
        case "RS":
            return key.sign(message, padding.PKCS1v15(), digest)
        case "PS":
            return key.sign(message, padding.PSS(padding.MGF1(digest), digest.digest_size), digest)
        case "ES":
            numbers = utils.decode_dss_signature(key.sign(message, ec.ECDSA(digest)))
            return b"".join(number.to_bytes(key.key_size // 8) for number in numbers)
        case _:
            # A verifier that believes the header would take the public key for an HMAC key.
            public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
            return hmac.digest(public, message, digest.name)
