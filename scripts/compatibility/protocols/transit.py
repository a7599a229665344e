"""The routes of Vault's transit API, at the agent."""

import json
from dataclasses import dataclass, replace

from compatibility.protocols.calls import Calls
from lib.harness.client import Json, encode
from lib.harness.web import Response, Server

TEXT = encode(b"hello")
BOUND = {"context": encode(b"table"), "associated_data": encode(b"row")}
# The larger RSA keys differ only in the time that they take.
KEY_TYPES = ["aes128-gcm96", "chacha20-poly1305", "xchacha20-poly1305", "ecdsa-p384", "ecdsa-p521", "ed25519"]


@dataclass(frozen=True)
class Transit:
    server: Server
    token: str
    calls: Calls

    def call(self, route: str, variant: str = "", **fields: Json) -> Json:
        """`route` is a method and the path after /v1/. Returns the `data` of the response, or an empty object."""
        method, path = route.split()

        def send(body: Json) -> Response:
            return self.server.send(
                method, f"/v1/{path}", json.dumps(body) if body else "", {"x-vault-token": self.token}
            )

        body = self.calls.call_json(f"{route} ({variant})" if variant else route, send, fields)
        return (body or {}).get("data") or {}


def keys(transit: Transit) -> None:
    transit.call("POST transit/keys/life", type="aes256-gcm96", derived=True, auto_rotate_period="2400h")
    transit.call("POST transit/keys/life/rotate")
    transit.call("POST transit/keys/life/config", deletion_allowed=True, auto_rotate_period="4800h")
    read = transit.call("GET transit/keys/life")
    for name in ("type", "derived", "latest_version", "deletion_allowed", "auto_rotate_period"):
        transit.calls.note("GET transit/keys/life", f"value of {name}", read.get(name))
    for key_type in KEY_TYPES:
        created = transit.call(f"PUT transit/keys/{key_type}", type=key_type)
        transit.calls.note(f"PUT transit/keys/{key_type}", "value of type", created.get("type"))
    transit.call("LIST transit/keys")
    page = transit.call("GET transit/keys?list=true&after=ecdsa-p384&limit=1")
    transit.calls.note("GET transit/keys?list=true&after=ecdsa-p384&limit=1", "value of keys", page.get("keys"))
    transit.call("DELETE transit/keys/life")
    transit.call("GET transit/keys/life", "deleted")


def encryption(transit: Transit) -> None:
    transit.call("POST transit/keys/data")
    ciphertext = transit.call("POST transit/encrypt/data", plaintext=TEXT, key_version=1, **BOUND)["ciphertext"]
    transit.calls.note("POST transit/encrypt/data", "prefix", ciphertext.rpartition(":")[0])
    rewrapped = transit.call("POST transit/rewrap/data", ciphertext=ciphertext, key_version=1, **BOUND)["ciphertext"]
    decrypted = transit.call("POST transit/decrypt/data", ciphertext=rewrapped, **BOUND)
    transit.calls.note("POST transit/decrypt/data", "value of plaintext", decrypted.get("plaintext"))
    transit.call("POST transit/decrypt/data", "wrong context", ciphertext=ciphertext)
    transit.call("POST transit/datakey/plaintext/data", bits=128, **BOUND)
    transit.call("POST transit/datakey/wrapped/data", bits=512)

    items = [{"plaintext": TEXT, "reference": "first", **BOUND}]
    encrypted = transit.call("POST transit/encrypt/data", "batch", batch_input=items)["batch_results"][0]
    transit.calls.note("POST transit/encrypt/data (batch)", "value of reference", encrypted.get("reference"))
    items = [{"ciphertext": encrypted["ciphertext"], "reference": "first", **BOUND}]
    transit.call("POST transit/rewrap/data", "batch", batch_input=items)
    transit.call("POST transit/decrypt/data", "batch", batch_input=items)
    items.append(items[0] | {"associated_data": TEXT})
    transit.call("POST transit/decrypt/data", "partial failure", batch_input=items, partial_failure_response_code=207)
    transit.call("POST transit/datakey/plaintext/data", "batch", batch_input=[{"bits": 256}])


def signatures(transit: Transit) -> None:
    transit.call("POST transit/keys/ecdsa", type="ecdsa-p256")
    transit.call("POST transit/keys/rsa", type="rsa-2048")
    transit.call("POST transit/keys/mac", type="hmac", key_size=32)
    digest = {"input": encode(bytes(32)), "prehashed": True, "hash_algorithm": "sha2-256"}
    _sign_and_verify(transit, "sign", "ecdsa", digest | {"marshaling_algorithm": "jws"})
    _sign_and_verify(transit, "sign", "ecdsa/sha2-384", {"input": TEXT})
    _sign_and_verify(transit, "sign", "rsa", {"input": TEXT, "signature_algorithm": "pss", "salt_length": "hash"})
    _sign_and_verify(transit, "hmac", "mac", {"input": TEXT, "algorithm": "sha2-256"})
    _sign_and_verify(transit, "hmac", "mac/sha2-256", {"input": TEXT})
    items = [{"input": TEXT, "reference": "first"}]
    transit.call("POST transit/hmac/mac", "batch", batch_input=items)
    signed = transit.call("POST transit/sign/ecdsa", "batch", batch_input=items)["batch_results"][0]
    transit.call("POST transit/verify/ecdsa", "batch", batch_input=[items[0] | {"signature": signed["signature"]}])


def random_and_token(transit: Transit) -> None:
    transit.call("POST transit/random", bytes=16, format="hex")
    for path in ("random/16", "random/platform", "random/platform/16"):
        transit.call(f"POST transit/{path}")
    transit.call("GET auth/token/lookup-self")
    transit.call("POST auth/token/lookup-self")
    transit.call("POST auth/token/renew-self")
    replace(transit, token="wrong").call("POST transit/random", "wrong token")


def _sign_and_verify(transit: Transit, action: str, path: str, request: Json) -> None:
    name = "signature" if action == "sign" else "hmac"
    proof = transit.call(f"POST transit/{action}/{path}", key_version=1, **request)[name]
    verified = transit.call(f"POST transit/verify/{path}", **request, **{name: proof})
    transit.calls.note(f"POST transit/verify/{path}", "value of valid", verified.get("valid"))


SCENES = [keys, encryption, signatures, random_and_token]
