"""An issuer of OIDC tokens. No node contacts its URL."""

import json
import time
from base64 import urlsafe_b64encode

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

URL = "https://issuer.test"
AUDIENCE = "conclave"
SUBJECT = "pod:a"
# The flags of `conclave issuer add`, without the keys.
ISSUER_FLAGS = f"--url {URL} --audience {AUDIENCE}"
COORDINATE_BYTES = 32


class Issuer:
    def __init__(self, key_id: str = "first") -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._key_id = key_id

    def key_set(self) -> str:
        """The public key, as a JSON Web Key Set."""
        point = self._key.public_key().public_numbers()
        coordinates = {
            "x": _encode(point.x.to_bytes(COORDINATE_BYTES)),
            "y": _encode(point.y.to_bytes(COORDINATE_BYTES)),
        }
        return json.dumps({"keys": [{"kty": "EC", "crv": "P-256", "kid": self._key_id, **coordinates}]})

    def token(self, **changes: object) -> str:
        header = {"alg": "ES256", "kid": self._key_id}
        claims = {"iss": URL, "sub": SUBJECT, "aud": AUDIENCE, "exp": int(time.time()) + 3600, "team": "a"} | changes
        message = ".".join(_encode(json.dumps(part).encode()) for part in (header, claims))
        numbers = utils.decode_dss_signature(self._key.sign(message.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{message}.{_encode(b''.join(number.to_bytes(COORDINATE_BYTES) for number in numbers))}"


def _encode(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
