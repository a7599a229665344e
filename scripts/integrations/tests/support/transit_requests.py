"""The requests of the differential test. A later request may use an earlier answer of the same server."""

import hashlib
import json
from base64 import b64decode

from lib.harness.client import encode
from lib.harness.web import send

TEXT, OTHER = encode(b"hello"), encode(b"other")
BINARY = encode(bytes(range(256)))
LARGE = encode(b"large" * 20_000)
DIGEST = encode(hashlib.sha256(b"hello").digest())


class Recorder:
    """Sends requests to one server, and keeps each request and response under the name of its case."""

    def __init__(self, server):
        self.server, self.requests, self.responses = server, {}, {}

    def send(self, case, method, path, body=None, headers=None):
        """Returns the `data` of the response. A relative path follows /v1/transit/."""
        assert case not in self.responses, f"two cases have the name {case}"
        path = path if path.startswith("/") else f"/v1/transit/{path}"
        headers = {"X-Vault-Token": self.server.token} if headers is None else headers
        self.requests[case] = f"{method} {path} {body if isinstance(body, bytes) else json.dumps(body)}"[:300]
        response = self.responses[case] = send(method, self.server.url + path, body, headers)
        return (response.json().get("data") if response.body.startswith(b"{") else None) or {}

    def post(self, case, path, **fields):
        return self.send(case, "POST", path, fields)


def record(server):
    recorder = Recorder(server)
    for group in (keys, http, tokens, encryption, contexts, versions, data_keys, batches, signatures, macs, settings):
        group(recorder)
    return recorder


def damage(text):
    """Flips the last bit of a `vault:vN:` value."""
    prefix, _, body = text.rpartition(":")
    data = b64decode(body)
    return f"{prefix}:{encode(data[:-1] + bytes([data[-1] ^ 1]))}"


def keys(r):
    r.send("list-empty", "LIST", "keys")
    r.post("create", "keys/k")
    r.post("create-again", "keys/k")
    r.post("create-again-other-type", "keys/k", type="ed25519")
    r.send("create-no-body", "PUT", "keys/second")
    r.post("create-dot", "keys/my.key")
    r.post("create-derived", "keys/derived", derived=True)
    for kind in ("ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "ed25519", "rsa-2048"):
        r.post(f"create-{kind}", f"keys/{kind}", type=kind)
    r.post("create-hmac", "keys/hmac", type="hmac", key_size=32)
    r.send("list", "LIST", "keys")
    r.send("list-query", "GET", "keys/?list=true")
    r.send("list-page", "LIST", "keys?after=ed25519&limit=2")
    r.send("list-without-flag", "GET", "keys")
    for name in ("k", "my.key", "derived", "ecdsa-p256", "ed25519", "rsa-2048", "hmac", "missing"):
        r.send(f"read-{name}", "GET", f"keys/{name}")
    for kind in ("aes128-gcm96", "chacha20-poly1305", "xchacha20-poly1305", "unknown"):
        r.post(f"create-{kind}", f"keys/{kind}", type=kind)
    r.post("create-bad-name", "keys/a%20b")
    r.post("create-long-name", f"keys/{'n' * 300}")
    r.post("create-bad-boolean", "keys/bad", derived="perhaps")
    r.post("create-hmac-no-size", "keys/bad", type="hmac")
    r.post("create-aes-with-size", "keys/bad", key_size=32)
    r.post("create-derived-ecdsa", "keys/bad", type="ecdsa-p256", derived=True)
    r.post("create-hmac-odd-size", "keys/odd", type="hmac", key_size=100)
    r.post("create-derived-ed25519", "keys/derived-ed", type="ed25519", derived=True)
    r.post("create-convergent", "keys/convergent", derived=True, convergent_encryption=True)
    r.post("create-exportable", "keys/exportable", exportable=True)
    r.post("create-with-backup", "keys/backup", exportable=True, allow_plaintext_backup=True)
    r.post("create-rotating-yearly", "keys/yearly", auto_rotate_period="8760h")
    r.post("create-rotating-daily", "keys/daily", auto_rotate_period="24h")
    r.send("export", "GET", "export/encryption-key/exportable")
    r.send("export-not-exportable", "GET", "export/encryption-key/k")
    r.send("export-wrapped", "GET", "byok-export/rsa-2048/exportable")
    r.send("backup", "GET", "backup/backup")


def http(r):
    good, token = {"plaintext": TEXT}, {"X-Vault-Token": r.server.token}
    r.send("method-put", "PUT", "encrypt/k", good)
    for method in ("GET", "DELETE", "OPTIONS"):
        r.send(f"method-{method.lower()}", method, "encrypt/k")
    bodies = {
        "empty": b"",
        "cut": b'{"plaintext": "YQ',
        "list": b"[]",
        "null": b"null",
        "binary": b"\xff\xfe\x00",
        "deep": b'{"plaintext":' + b"[" * 20_000,
        "trailing": b'{"plaintext": "YQ=="} x',
        "duplicate": b'{"plaintext": "YQ==", "plaintext": "Yg=="}',
    }
    for name, body in bodies.items():
        r.send(f"body-{name}", "POST", "encrypt/k", body)
    form = token | {"Content-Type": "application/x-www-form-urlencoded"}
    r.send("body-json-as-form", "POST", "encrypt/k", good, form)
    r.send("body-form", "POST", "encrypt/k", b"plaintext=YWJj", form)
    r.send("body-form-escaped", "POST", "encrypt/k", b"plaintext=%2B%2F8%3D&key_version=1", form)
    r.send("body-form-duplicate", "POST", "encrypt/k", b"plaintext=YWJj&plaintext=YWJk", form)
    r.send("body-form-untyped", "POST", "encrypt/k", b"plaintext=YWJj")
    r.send("body-byte-order-mark", "POST", "encrypt/k", b'\xef\xbb\xbf{"plaintext": "YQ=="}')
    r.post("parameter-in-query", "encrypt/k?plaintext=YWJj")
    r.post("parameter-type", "encrypt/k", plaintext=TEXT, type="aes256-gcm96", partial_failure_response_code=400)
    r.post("path-escaped", "/v1/transit%2Fencrypt/%6B", **good)
    r.post("unknown-parameter", "encrypt/k", plaintext=TEXT, colour="red")
    r.post("path-unknown", "nothing/k")
    r.post("path-no-name", "encrypt", **good)
    r.post("path-too-long", "encrypt/k/more", **good)
    r.post("path-other-mount", "/v1/other/encrypt/k", **good)
    r.send("namespace", "POST", "encrypt/k", good, token | {"X-Vault-Namespace": "team"})
    r.send("response-wrapping", "POST", "encrypt/k", good, token | {"X-Vault-Wrap-TTL": "60"})
    r.send("health", "GET", "/v1/sys/health", headers={})
    r.send("health-own-status", "GET", "/v1/sys/health?activecode=299&standbyok=true", headers={})
    for path in ("init", "seal-status", "leader"):
        r.send(path, "GET", f"/v1/sys/{path}", headers={})
    r.post("hash", "hash", input=TEXT)
    r.post("random", "random")
    r.post("random-hex", "random/16", format="hex")
    r.post("random-all", "random/all/16")
    r.post("random-large", "random", bytes=2000)
    r.post("random-zero", "random", bytes=0)
    r.post("random-bad-format", "random", format="octal")


def tokens(r):
    good = {"plaintext": TEXT}
    r.send("token-missing", "POST", "encrypt/k", good, {})
    r.send("token-wrong", "POST", "encrypt/k", good, {"X-Vault-Token": "wrong"})
    r.send("token-bearer", "POST", "encrypt/k", good, {"Authorization": f"Bearer {r.server.token}"})
    spaced = {"X-Vault-Token": "", "Authorization": f"Bearer  {r.server.token}"}
    r.send("token-bearer-spaced", "POST", "encrypt/k", good, spaced)
    r.send("token-missing-unknown-path", "GET", "nothing", None, {})
    r.send("token-lookup", "GET", "/v1/auth/token/lookup-self")
    r.send("token-lookup-wrong", "GET", "/v1/auth/token/lookup-self", None, {"X-Vault-Token": "wrong"})
    r.post("token-renew", "/v1/auth/token/renew-self")
    r.post("token-create", "/v1/auth/token/create")


def encryption(r):
    readable = {"empty": "", "large": LARGE, "lines": "aGVs\nbG8=\n", "unused-bits": "YR==", "binary": BINARY}
    for name, plaintext in readable.items():
        ciphertext = r.post(f"encrypt-{name}", "encrypt/k", plaintext=plaintext).get("ciphertext")
        r.post(f"decrypt-{name}", "decrypt/k", ciphertext=ciphertext)
    for name, plaintext in {"not-base64": "%%", "unpadded": "YQ", "null": None, "object": {}, "number": 1234}.items():
        r.post(f"encrypt-{name}", "encrypt/k", plaintext=plaintext)
    r.post("encrypt-url-alphabet", "encrypt/k", plaintext="-_8=")
    r.post("encrypt-spaces", "encrypt/k", plaintext="YWJj YWJj")
    r.post("encrypt-missing-key", "encrypt/typo", plaintext=TEXT)
    r.post("encrypt-nonce", "encrypt/k", plaintext=TEXT, nonce=encode(bytes(12)))
    r.post("encrypt-signing-key", "encrypt/ecdsa-p256", plaintext=TEXT)
    r.post("encrypt-rsa", "encrypt/rsa-2048", plaintext=TEXT)
    r.post("decrypt-missing-key", "decrypt/missing", ciphertext=ciphertext)
    r.post("decrypt-other-key", "decrypt/second", ciphertext=ciphertext)
    malformed = {
        "nothing": "",
        "damaged": damage(ciphertext),
        "no-prefix": ciphertext.removeprefix("vault:v1:"),
        "future-version": ciphertext.replace(":v1:", ":v9:"),
        "version-zero": ciphertext.replace(":v1:", ":v0:"),
        "bad-version": ciphertext.replace(":v1:", ":vx:"),
        "short": "vault:v1:AAAA",
        "not-base64": "vault:v1:%%",
    }
    for name, text in malformed.items():
        r.post(f"decrypt-{name}", "decrypt/k", ciphertext=text)


def contexts(r):
    bindings = {"derived": ("derived", "context"), "plain": ("k", "context"), "aad": ("k", "associated_data")}
    for name, (key, field) in bindings.items():
        ciphertext = r.post(f"{name}-encrypt", f"encrypt/{key}", plaintext=TEXT, **{field: BINARY})["ciphertext"]
        r.post(f"{name}-decrypt", f"decrypt/{key}", ciphertext=ciphertext, **{field: BINARY})
        r.post(f"{name}-decrypt-other", f"decrypt/{key}", ciphertext=ciphertext, **{field: OTHER})
        r.post(f"{name}-decrypt-without", f"decrypt/{key}", ciphertext=ciphertext)
        r.post(f"{name}-rewrap", f"rewrap/{key}", ciphertext=ciphertext, **{field: BINARY})
        r.post(f"{name}-not-base64", f"encrypt/{key}", plaintext=TEXT, **{field: "%%"})
        r.post(f"{name}-large", f"encrypt/{key}", plaintext=TEXT, **{field: LARGE})
    r.post("derived-encrypt-without", "encrypt/derived", plaintext=TEXT)


def versions(r):
    old = r.post("encrypt-before-rotation", "encrypt/second", plaintext=TEXT)["ciphertext"]
    r.post("rotate", "keys/second/rotate")
    r.post("rotate-missing-key", "keys/missing/rotate")
    r.send("read-rotated", "GET", "keys/second")
    r.post("decrypt-old-version", "decrypt/second", ciphertext=old)
    r.post("decrypt-relabelled", "decrypt/second", ciphertext=old.replace(":v1:", ":v2:"))
    for name, version in {"zero": "0", "latest": 2, "old": 1, "future": 3, "negative": -1, "word": "x"}.items():
        r.post(f"encrypt-version-{name}", "encrypt/second", plaintext=TEXT, key_version=version)
    new = r.post("rewrap", "rewrap/second", ciphertext=old)["ciphertext"]
    r.post("decrypt-rewrapped", "decrypt/second", ciphertext=new)
    r.post("rewrap-damaged", "rewrap/second", ciphertext=damage(old))
    r.post("rewrap-other-key", "rewrap/k", ciphertext=old)


def data_keys(r):
    key = r.post("datakey", "datakey/plaintext/k")
    assert r.post("datakey-decrypt", "decrypt/k", ciphertext=key["ciphertext"])["plaintext"] == key["plaintext"]
    r.post("datakey-wrapped", "datakey/wrapped/k")
    for bits in (128, "512", 192, 0, "0x100", "0400", 256.0):
        r.post(f"datakey-bits-{bits}", "datakey/plaintext/k", bits=bits)
    r.post("datakey-derived", "datakey/plaintext/derived", context=TEXT)
    r.post("datakey-derived-without", "datakey/plaintext/derived")
    r.post("datakey-aad", "datakey/plaintext/k", associated_data=TEXT)
    r.post("datakey-bad-kind", "datakey/other/k")
    r.post("datakey-missing-key", "datakey/plaintext/missing")


def batches(r):
    items = [{"plaintext": TEXT, "reference": "a"}, {"plaintext": OTHER}]
    results = r.post("batch-encrypt", "encrypt/k", batch_input=items)["batch_results"]
    good = [{"ciphertext": result["ciphertext"], "reference": "b"} for result in results]
    bad = [{"ciphertext": "vault:v1:AAAA"}]
    for verb in ("decrypt", "rewrap"):
        r.post(f"batch-{verb}", f"{verb}/k", batch_input=good)
        r.post(f"batch-{verb}-partly-bad", f"{verb}/k", batch_input=bad + good)
    r.post("batch-encrypt-partly-bad", "encrypt/k", batch_input=[*items, {"plaintext": "%%"}])
    r.post("batch-own-status", "decrypt/k", batch_input=good + bad, partial_failure_response_code=207)
    r.post("batch-own-status-all-bad", "decrypt/k", batch_input=bad, partial_failure_response_code=207)
    r.post("batch-some-contexts", "encrypt/derived", batch_input=[{"plaintext": TEXT, "context": TEXT}, *items])
    r.post("batch-outer-context", "encrypt/derived", batch_input=items, context=TEXT)
    r.post("batch-outer-aad", "decrypt/k", batch_input=good, associated_data=TEXT)
    r.post("batch-outer-plaintext", "encrypt/k", batch_input=items, plaintext="")
    for name, batch in {"empty": [], "text": "x", "numbers": [1], "empty-item": [{}], "large": items * 501}.items():
        r.post(f"batch-{name}", "encrypt/k", batch_input=batch)


def signatures(r):
    variants = {
        "p256": ("ecdsa-p256", {}),
        "p384": ("ecdsa-p384/sha2-384", {}),
        "p521": ("ecdsa-p521", {"hash_algorithm": "sha2-512"}),
        "ed25519": ("ed25519", {}),
        "pss": ("rsa-2048", {}),
        "pkcs1": ("rsa-2048/sha2-512", {"signature_algorithm": "pkcs1v15"}),
        "jws": ("ecdsa-p256", {"marshaling_algorithm": "jws"}),
        "prehashed": ("ecdsa-p256/sha2-256", {"input": DIGEST, "prehashed": True, "signature_algorithm": "pkcs1v15"}),
        "large": ("ecdsa-p256", {"input": LARGE}),
        "empty": ("ecdsa-p256", {"input": ""}),
    }
    for name, (path, fields) in variants.items():
        fields = {"input": TEXT} | fields
        fields["signature"] = r.post(f"sign-{name}", f"sign/{path}", **fields).get("signature")
        r.post(f"verify-{name}", f"verify/{path}", **fields)
        r.post(f"verify-{name}-other", f"verify/{path}", **fields | {"input": encode(bytes(32))})
    r.post("sign-other-hash", "sign/ecdsa-p384/sha2-256", input=TEXT)
    r.post("sign-default-hash", "sign/ecdsa-p384", input=TEXT)
    r.post("sign-sha3", "sign/rsa-2048/sha3-256", input=TEXT)
    r.post("sign-unknown-hash", "sign/ecdsa-p256/md5", input=TEXT)
    r.post("sign-salt", "sign/rsa-2048", input=TEXT, salt_length=20)
    r.post("sign-ed25519-large", "sign/ed25519", input=LARGE)
    r.post("sign-context", "sign/ed25519", input=TEXT, context=TEXT)
    r.post("sign-short-digest", "sign/ecdsa-p256", input=TEXT, prehashed=True)
    r.post("sign-not-base64", "sign/ecdsa-p256", input="%%")
    r.post("sign-no-input", "sign/ecdsa-p256")
    r.post("sign-aes-key", "sign/k", input=TEXT)
    r.post("sign-missing-key", "sign/missing", input=TEXT)
    r.post("rotate-signing-key", "keys/ecdsa-p256/rotate")
    r.post("sign-rotated", "sign/ecdsa-p256", input=TEXT)
    old = r.post("sign-old-version", "sign/ecdsa-p256", input=TEXT, key_version=1)["signature"]
    texts = {
        "old-version": old,
        "relabelled": old.replace(":v1:", ":v2:"),
        "future-version": old.replace(":v1:", ":v3:"),
        "damaged": damage(old),
        "not-der": "vault:v1:AAAA",
        "no-prefix": "AAAA",
    }
    for name, signature in texts.items():
        r.post(f"verify-{name}", "verify/ecdsa-p256", input=TEXT, signature=signature)
    r.post("verify-no-signature", "verify/ecdsa-p256", input=TEXT)
    r.post("verify-signature-and-hmac", "verify/ecdsa-p256", input=TEXT, signature=old, hmac=old)
    items = [{"input": text} for text in (TEXT, OTHER, "%%")]
    r.post("batch-sign", "sign/ecdsa-p256", batch_input=items)
    r.post("batch-verify", "verify/ecdsa-p256", batch_input=[item | {"signature": old} for item in items])


def macs(r):
    mac = r.post("hmac", "hmac/hmac", input=TEXT)["hmac"]
    r.post("rotate-hmac", "keys/hmac/rotate")
    r.post("hmac-rotated", "hmac/hmac/sha2-256", input=TEXT)
    assert r.post("hmac-old-version", "hmac/hmac", input=TEXT, key_version=1)["hmac"] == mac
    r.post("hmac-verify", "verify/hmac", input=TEXT, hmac=mac)
    r.post("hmac-verify-other", "verify/hmac", input=OTHER, hmac=mac)
    r.post("hmac-verify-short", "verify/hmac", input=TEXT, hmac="vault:v1:AAAA")
    r.post("hmac-other-hash", "hmac/hmac", input=TEXT, algorithm="sha2-512")
    r.post("hmac-aes-key", "hmac/k", input=TEXT)
    for name, text in {"empty": "", "large": LARGE, "not-base64": "%%"}.items():
        r.post(f"hmac-{name}", "hmac/hmac", input=text)
    r.post("batch-hmac", "hmac/hmac", batch_input=[{"input": TEXT, "reference": "a"}, {"input": "%%"}])


def settings(r):
    r.post("config-rotation", "keys/my.key/config", auto_rotate_period="2400h")
    r.post("config-missing-key", "keys/missing/config", deletion_allowed=True)
    r.post("config-exportable", "keys/k/config", exportable=True)
    r.post("config-min-encryption", "keys/second/config", min_encryption_version=2)
    r.post("config-min-decryption", "keys/second/config", min_decryption_version=2)
    r.post("trim", "keys/second/trim", min_available_version=2)
    r.send("delete-not-allowed", "DELETE", "keys/my.key")
    r.post("config-deletion", "keys/my.key/config", deletion_allowed=True)
    r.send("delete", "DELETE", "keys/my.key")
    r.send("delete-missing-key", "DELETE", "keys/missing")
    r.send("read-deleted", "GET", "keys/my.key")
    r.post("create-after-delete", "keys/my.key")
