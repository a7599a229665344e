"""An issuer of OIDC tokens that shares no code with the node's verifier. No node contacts its URL."""

import hmac
import json
import time
from base64 import urlsafe_b64encode
from collections.abc import Mapping

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

URL = "https://issuer.test"
AUDIENCE = "conclave"
SUBJECT = "pod:a"
# The flags of `conclave issuer add`, without the keys.
ISSUER_FLAGS = f"--url {URL} --audience {AUDIENCE}"

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey


class Issuer:
    """Has one key for ES256."""

    def __init__(self, key_id: str = "first") -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._key_id = key_id

    def key_set(self) -> str:
        return write_key_set({self._key_id: self._key})

    def token(self, **changes: object) -> str:
        return sign(self._key, {"alg": "ES256", "kid": self._key_id}, valid_claims() | {"team": "a"} | changes)


def valid_claims() -> dict[str, object]:
    return {"iss": URL, "sub": SUBJECT, "aud": AUDIENCE, "exp": int(time.time()) + 3600}


def write_key_set(keys: Mapping[str, PrivateKey]) -> str:
    """The public halves of the keys, by their ids, as a JSON Web Key Set."""
    return json.dumps({"keys": [_describe_key(key) | {"kid": key_id} for key_id, key in keys.items()]})


def sign(key: PrivateKey, header: Mapping[str, str], claims: Mapping[str, object]) -> str:
    """Returns a token with the algorithm that the header names."""
    message = ".".join(encode_url(json.dumps(part).encode()) for part in (header, claims))
    return f"{message}.{encode_url(_sign_message(key, header['alg'], message.encode()))}"


def encode_url(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def _describe_key(key: PrivateKey) -> dict[str, str]:
    size = key.key_size // 8
    if isinstance(key, rsa.RSAPrivateKey):
        return {"kty": "RSA", "e": "AQAB", "n": encode_url(key.public_key().public_numbers().n.to_bytes(size))}
    point = key.public_key().public_numbers()
    x, y = (encode_url(number.to_bytes(size)) for number in (point.x, point.y))
    return {"kty": "EC", "crv": f"P-{key.key_size}", "x": x, "y": y}


def _sign_message(key: PrivateKey, algorithm: str, message: bytes) -> bytes:
    if algorithm == "none":
        return b""
    digest = getattr(hashes, f"SHA{algorithm[2:]}")()
    if algorithm.startswith("HS"):
        # A verifier that believes the header would take the public key for an HMAC key.
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        return hmac.digest(public, message, digest.name)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        numbers = utils.decode_dss_signature(key.sign(message, ec.ECDSA(digest)))
        return b"".join(number.to_bytes(key.key_size // 8) for number in numbers)
    pss = padding.PSS(padding.MGF1(digest), digest.digest_size)
    return key.sign(message, pss if algorithm.startswith("PS") else padding.PKCS1v15(), digest)
