"""AWS's side of an external key store, with the signer of botocore."""

import base64
import hashlib
import json
import re
import uuid
from dataclasses import dataclass, replace
from pathlib import Path

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import run, wait_for

from lib.harness.client import encode
from lib.harness.web import send

PORTS = [7444, 7445, 7446]
CA = "public-root.pem"
ECDSA = "ec -pkeyopt ec_paramgen_curve:P-256"
PRINCIPAL_ARN = "arn:aws:iam::111122223333:role/billing"
KEY_ARN = "arn:aws:kms:eu-west-1:111122223333:key/5c1f0e52-7d0b-4c0e-9a55-0d6b1b7c9e10"
# In the order of the integrity value.
PARTS = ["additionalAuthenticatedData", "ciphertextMetadata", "initializationVector", "ciphertext", "authenticationTag"]
STATUS_OF_ERROR = {
    "Validation": 400,
    "InvalidState": 400,
    "InvalidCiphertext": 400,
    "InvalidKeyUsage": 400,
    "AuthenticationFailed": 401,
    "AccessDenied": 403,
    "KeyNotFound": 404,
    "InvalidUriPath": 404,
    "Throttling": 429,
    "Internal": 500,
    "UnsupportedOperation": 501,
    "DependencyTimeout": 503,
}


@dataclass(frozen=True)
class KeyStore:
    access_key_id: str
    secret: str
    key: str
    port: int = PORTS[0]
    base: str = "/kms/xks/v1"
    region: str = "eu-west-1"
    service: str = "kms-xks-proxy"

    @classmethod
    def create(cls, principal, key):
        """`principal` has the variables to act as the owner of the new credential."""
        return cls.from_file(run("conclave access-key create --xks", principal), key)

    @classmethod
    def from_file(cls, text, key):
        file = json.loads(text)
        credential = file["XksProxyAuthenticationCredential"]
        return cls(credential["AccessKeyId"], credential["RawSecretAccessKey"], key, base=file["XksProxyUriPath"])

    def on_each_node(self):
        return [replace(self, port=port) for port in PORTS]

    def sign(self, operation, body, method="POST"):
        path = "health" if operation == "health" else f"keys/{self.key}/{operation}"
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        request = AWSRequest(method, f"https://localhost:{self.port}{self.base}/{path}", data=data)
        SigV4Auth(Credentials(self.access_key_id, self.secret), self.service, self.region).add_auth(request)
        # As in the specification, only the host and the date are signed.
        request.headers["Content-Type"] = "application/json"
        return request

    def attempt(self, operation, body):
        """Returns `ok`, or the name of the error without `Exception`."""
        return outcome(deliver(self.sign(operation, body)))

    def call(self, operation, body):
        response = deliver(self.sign(operation, body))
        assert outcome(response) == "ok", response.body
        return response.json()

    def encrypt(self, plaintext=b"a data key", aad=b"bucket", **facts):
        """Returns the body that decrypts the result."""
        request = encrypt_body(plaintext, aad, **facts)
        return decrypt_body(request, self.call("encrypt", request))

    def decrypt(self, body):
        return decode(self.call("decrypt", body)["plaintext"])

    def wait_until_healthy(self):
        wait_for(f"the listener on port {self.port}", lambda: self.attempt("health", health_body()) == "ok")


def deliver(request):
    return send(request.method, request.url, request.data, dict(request.headers), ca=CA)


def outcome(response):
    """Also checks the form that the specification demands of every response."""
    assert response.headers["Content-Type"] == "application/json"
    if response.status == 200:
        return "ok"
    error = response.json()
    name = re.fullmatch("(.+)Exception", error["errorName"])[1]
    assert response.status == STATUS_OF_ERROR[name], error
    assert re.fullmatch("[ -~]{1,511}", error["errorMessage"]), error
    return name


def health_body(**facts):
    return {"requestMetadata": {"kmsOperation": "KmsHealthCheck", "kmsRequestId": str(uuid.uuid4()), **facts}}


def metadata_body(**facts):
    return health_body(**{"kmsOperation": "CreateKey", "awsPrincipalArn": PRINCIPAL_ARN, **facts})


def encrypt_body(plaintext=b"a data key", aad=b"bucket", **facts):
    return {
        **metadata_body(**{"kmsOperation": "GenerateDataKey", "kmsKeyArn": KEY_ARN, **facts}),
        **({"additionalAuthenticatedData": encode(aad)} if aad else {}),
        "plaintext": encode(plaintext),
        "encryptionAlgorithm": "AES_GCM",
        "ciphertextDataIntegrityValueAlgorithm": "SHA_256",
    }


def decrypt_body(request, answer):
    """Checks the sizes and the integrity value in the answer to an encryption, as AWS does."""
    fields = request | answer
    _, metadata, iv, ciphertext, tag = (decode(fields.get(name, "")) for name in PARTS)
    assert len(metadata) <= 20 and len(iv) in (12, 16) and len(tag) == 16, answer
    assert len(ciphertext) == len(decode(request["plaintext"])), answer
    assert answer["ciphertextDataIntegrityValue"] == integrity_value(fields), answer
    body = {name: fields[name] for name in [*PARTS, "encryptionAlgorithm", "requestMetadata"] if name in fields}
    return with_facts(body, kmsOperation="Decrypt", kmsRequestId=str(uuid.uuid4()))


def with_facts(body, **facts):
    return body | {"requestMetadata": body["requestMetadata"] | facts}


def integrity_value(fields):
    return encode(hashlib.sha256(b"".join(decode(fields.get(name, "")) for name in PARTS)).digest())


def decode(text):
    return base64.b64decode(text, validate=True)


def issue_certificate(key_type=ECDSA):
    """Writes xks.pem and xks.key. Like a public CA, the issuer is an intermediate that the cluster does not know."""

    def issue(name, key, issuer="", flags=""):
        flags += issuer and f" -CA {issuer}.pem -CAkey {issuer}.key"
        run(
            f"openssl req -x509 -newkey {key} -nodes -days 90 -subj /CN={name} -keyout {name}.key -out {name}.pem {flags}"
        )
        return Path(f"{name}.pem").read_text()

    is_ca = "-addext keyUsage=critical,keyCertSign"
    if not Path(CA).exists():
        issue("public-root", ECDSA, flags=is_ca)
    intermediate = issue("intermediate", ECDSA, "public-root", is_ca)
    leaf = issue(
        "xks", key_type, "intermediate", "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"
    )
    Path("xks.pem").write_text(leaf + intermediate)


def listener_section(port):
    return f'[xks]\nlisten = "127.0.0.1:{port}"\ncert = "{Path.cwd()}/xks.pem"\nkey = "{Path.cwd()}/xks.key"\n'


def start_cluster(flags=""):
    """Returns three nodes that listen on PORTS, and a key store of the principal `aws`."""
    issue_certificate()
    cluster = Cluster(flags)
    store = KeyStore.create(cluster.create_principal("aws", "key-user"), conclave("key create")["key_id"])
    for node, at_node in zip(cluster.nodes, store.on_each_node(), strict=True):
        cluster.restart(node, listener_section(at_node.port))
        at_node.wait_until_healthy()
    return cluster, store
