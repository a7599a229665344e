"""Keys that need SoftHSM, through the AWS CLI, OpenSSL, transit, KMIP, Kubernetes KMS v2 and XKS."""

import json
import os
from base64 import b64decode
from pathlib import Path

import grpc
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from integrations.harness.cluster import Cluster, conclave, start_agent, start_aws_agent
from integrations.harness.processes import attempt, ok, refused, run, wait_for
from integrations.harness.transit import start_transit_agent
from integrations.tests.kmip import agent as kmip
from integrations.tests.short import kubernetes
from integrations.tests.support import pkcs11, xks
from integrations.tests.support.key_store import PIN_FILE, create_object, hanging_token, store_section
from integrations.tests.support.pkcs11_library import LIBRARY

from lib.harness.client import Json, encode

NEEDS = [LIBRARY, "libp11", "aws-cli"]
AWS = "bin/aws-cli/bin/aws kms"
# The start of a ciphertext that needs the store.
SECOND_FORMAT = bytes.fromhex("c04e5602")
PAIRS = {"rsa": "RSA_2048", "p384": "ECC_NIST_P384", "ed25519": "ECC_NIST_EDWARDS25519"}
KMIP_PERMISSION_DENIED = 0x0C
KMIP_GENERAL_FAILURE = 0x100


def main() -> None:
    xks.issue_certificate()
    cluster = Cluster("--nodes 1 --key-store", xks.listener_section(xks.PORTS[0]) + store_section("bank"))
    os.environ.update(start_aws_agent())
    manage_store_with_aws_cli()
    for name, spec in PAIRS.items():
        create_object(f"main.{name}", f"--spec {spec}")
        conclave(f"key create --alias transit/{name} --hsm main --hsm-key {name} --spec {spec} --usage SIGN_VERIFY")
    use_envelope()
    clients = Clients(cluster)

    run("conclave hsm disconnect main")
    clients.assert_refusals(
        aws="KMSInvalidStateException",
        transit=400,
        kmip_reason=KMIP_PERMISSION_DENIED,
        kubernetes_code=grpc.StatusCode.FAILED_PRECONDITION,
        xks_error="InvalidState",
        pkcs11_log="KMSInvalidStateException",
    )
    run("conclave hsm connect main")
    ok("a disconnect stops every protocol, with the error for a key that cannot be used")

    with hanging_token():
        clients.assert_refusals(
            aws="KeyUnavailableException",
            transit=503,
            kmip_reason=KMIP_GENERAL_FAILURE,
            kubernetes_code=grpc.StatusCode.UNAVAILABLE,
            xks_error="DependencyTimeout",
            pkcs11_log="see `conclave status`",
        )
    wait_for("the store", lambda: kmip.get(clients.stored_key) == clients.stored_value)
    ok("a hanging token is an outage in every protocol, and ends without anybody's help")


def aws(arguments: str) -> Json:
    return json.loads(run(f"{AWS} {arguments}") or "{}")


def manage_store_with_aws_cli() -> None:
    create_object("bank.default")
    create_object("bank.ledger")
    create_object("bank.signer", "--spec ECC_NIST_P256")
    pin = f"--key-store-password {PIN_FILE.read_text().strip()}"
    create = "create-custom-key-store --custom-key-store-name bank"
    refused(f"{AWS} {create} {pin} --cloud-hsm-cluster-id cluster-23456723456", "CloudHsmClusterId")
    store_id = aws(f"{create} {pin}")["CustomKeyStoreId"]
    store = f"--custom-key-store-id {store_id}"
    refused(f"{AWS} {create} {pin}", "CustomKeyStoreNameInUseException")

    def read_state() -> str:
        (listed,) = aws(f"describe-custom-key-stores {store}")["CustomKeyStores"]
        assert listed["CustomKeyStoreName"] == "bank", listed
        return str(listed["ConnectionState"])

    assert read_state() == "DISCONNECTED"
    aws(f"delete-custom-key-store {store}")
    refused(f"{AWS} describe-custom-key-stores {store}", "CustomKeyStoreNotFoundException")
    assert aws(f"{create} {pin}")["CustomKeyStoreId"] == store_id
    refused(f"{AWS} create-key --origin AWS_CLOUDHSM {store}", "CustomKeyStoreInvalidStateException")
    aws(f"update-custom-key-store {store} {pin}")
    aws(f"connect-custom-key-store {store}")
    assert read_state() == "CONNECTED"
    key = use_keys_with_aws_cli(store_id)

    aws(f"disconnect-custom-key-store {store}")
    assert read_state() == "DISCONNECTED"
    assert aws(f"describe-key --key-id {key}")["KeyMetadata"]["KeyState"] == "Unavailable"
    refused(f"{AWS} delete-custom-key-store {store}", "CustomKeyStoreHasCMKsException")
    ok("the AWS CLI runs all six calls of custom key stores")


def use_keys_with_aws_cli(store_id: str) -> str:
    """Returns the id of a key."""
    create = f"create-key --custom-key-store-id {store_id} --origin"
    Path("message").write_text("hello")
    for origin in ("AWS_CLOUDHSM", "EXTERNAL_KEY_STORE --xks-key-id ledger"):
        key = aws(f"{create} {origin}")["KeyMetadata"]
        assert (key["Origin"], key["CustomKeyStoreId"]) == (origin.split()[0], store_id), key
        blob = b64decode(aws(f"encrypt --key-id {key['KeyId']} --plaintext fileb://message")["CiphertextBlob"])
        assert blob.startswith(SECOND_FORMAT)
        Path("blob").write_bytes(blob)
        assert b64decode(aws("decrypt --ciphertext-blob fileb://blob")["Plaintext"]) == b"hello"
    refused(f"{AWS} {create} EXTERNAL_KEY_STORE --xks-key-id ledger", "XksKeyAlreadyInUseException")
    refused(f"{AWS} {create} EXTERNAL_KEY_STORE --xks-key-id absent", "XksKeyNotFoundException")

    pair = "EXTERNAL_KEY_STORE --xks-key-id signer --key-spec ECC_NIST_P256 --key-usage SIGN_VERIFY"
    key_id = str(aws(f"{create} {pair}")["KeyMetadata"]["KeyId"])
    signature = aws(f"sign --key-id {key_id} --message fileb://message --signing-algorithm ECDSA_SHA_256")["Signature"]
    public = serialization.load_der_public_key(b64decode(aws(f"get-public-key --key-id {key_id}")["PublicKey"]))
    assert isinstance(public, ec.EllipticCurvePublicKey)
    public.verify(b64decode(signature), b"hello", ec.ECDSA(hashes.SHA256()))
    ok("the AWS CLI creates and uses keys on the default secret, on a secret of their own, and on a pair")
    return key_id


def use_envelope() -> None:
    Path("large").write_bytes(os.urandom(200_000))
    run("conclave encrypt alias/hsm-example --in large --out large.enc")
    run("conclave decrypt --in large.enc --out large.dec")
    assert SECOND_FORMAT in Path("large.enc").read_bytes()[:500]
    assert Path("large.dec").read_bytes() == Path("large").read_bytes()
    ok("a large file has its data key under a key of the store")


class Clients:
    """A client of each protocol, each of which has used a key of the store `main`."""

    def __init__(self, cluster: Cluster) -> None:
        self.key = conclave("key create --alias transit/data --hsm main")["key_id"]
        self._use_transit()
        self._sign_with_transit()
        self._use_openssl()

        principal = kmip.start_kmip_agent(cluster, key_flags="--hsm main")
        self.stored_key = conclave(f"stored-key create {kmip.PARENT} --name disk", principal)["stored_key_id"]
        self.stored_value = kmip.get(self.stored_key)
        assert isinstance(self.stored_value, bytes) and any(self.stored_value), self.stored_value

        start_agent(f"--kubernetes-socket {kubernetes.SOCKET} --kubernetes-key {self.key}", kubernetes.SOCKET)
        seed = os.urandom(32)
        ciphertext, key_id = kubernetes.call("Encrypt", seed, b"uid")
        assert ciphertext.startswith(SECOND_FORMAT) and kubernetes.call("Status") == [b"v2", b"ok", key_id]
        assert kubernetes.call("Decrypt", ciphertext, b"uid", key_id) == [seed]

        self.xks = xks.KeyStore.create(None, self.key)
        assert self.xks.call("metadata", xks.metadata_body())["keyStatus"] == "ENABLED"
        self.xks_ciphertext = self.xks.encrypt(b"a data key")
        assert b64decode(self.xks_ciphertext["ciphertextMetadata"])[0] == SECOND_FORMAT[-1]
        assert self.xks.decrypt(self.xks_ciphertext) == b"a data key"
        ok("KMIP, Kubernetes KMS v2 and XKS work with a key of the store")

    def _use_transit(self) -> None:
        self.transit = transit = start_transit_agent()
        # The first and the last need an envelope.
        plaintexts = [encode(os.urandom(size)) for size in (0, 1, 4_096, 4_097)]
        texts = [transit.write("encrypt/data", plaintext=it)["ciphertext"] for it in plaintexts]
        assert all(SECOND_FORMAT in b64decode(text.removeprefix("vault:v1:"))[:8] for text in texts)
        transit.write("keys/data/rotate")
        rewrapped = [transit.write("rewrap/data", ciphertext=text)["ciphertext"] for text in texts]
        assert all(text.startswith("vault:v2:") for text in rewrapped)
        batch = [{"ciphertext": text} for text in texts + rewrapped]
        results = transit.write("decrypt/data", batch_input=batch)["batch_results"]
        assert [result.get("plaintext", "") for result in results] == plaintexts * 2
        ok("transit encrypts small and large plaintexts, rotates, rewraps, and decrypts them in one batch")

    def _sign_with_transit(self) -> None:
        for name in PAIRS:
            signature = self.transit.write(f"sign/{name}", input=encode(b"release"))["signature"]
            assert self.transit.write(f"verify/{name}", input=encode(b"release"), signature=signature)["valid"]
            assert not self.transit.write(f"verify/{name}", input=encode(b"other"), signature=signature)["valid"]
        rotation = self.transit.send("POST", "transit/keys/rsa/rotate", {})
        assert rotation.status == 400 and b"does not rotate" in rotation.body, rotation
        assert self.transit.read("keys/rsa")["latest_version"] == 1
        ok("transit signs with each kind of pair, and refuses to rotate one")

    def _use_openssl(self) -> None:
        for name in ("rsa", "p384"):
            run(f"conclave alias create {name} {conclave(f'key describe transit/{name}')['key_id']}")
        self.pkcs11_agent = pkcs11.serve("rsa", "p384")
        os.environ["PKCS11_MODULE_PATH"] = pkcs11.library_path()
        run("openssl req -new -newkey ed25519 -noenc -keyout leaf.key -subj /CN=leaf -out leaf.csr")
        for name in ("rsa", "p384"):
            pkcs11.self_sign(name)
            key = f"-engine pkcs11 -CAkeyform engine -CAkey 'pkcs11:token={name};object={name}'"
            run(f"openssl x509 -req -in leaf.csr -CA {name}.pem {key} -days 1 -out leaf.pem")
            run(f"openssl verify -check_ss_sig -CAfile {name}.pem leaf.pem")
        ok("OpenSSL signs certificates through the agent, with pairs that stay in the token")

    def assert_refusals(
        self, *, aws: str, transit: int, kmip_reason: int, kubernetes_code: object, xks_error: str, pkcs11_log: str
    ) -> None:
        refused(f"{AWS} encrypt --key-id {self.key} --plaintext fileb://message", aws, {"AWS_MAX_ATTEMPTS": "1"})
        for path, body in (("encrypt/data", {"plaintext": "YQ=="}), ("sign/p384", {"input": "YQ=="})):
            response = self.transit.send("POST", f"transit/{path}", body)
            assert response.status == transit, response
        assert kmip.get(self.stored_key) == kmip_reason
        assert kubernetes.refusal("Encrypt", b"seed", b"uid").code() == kubernetes_code
        assert self.xks.attempt("decrypt", self.xks_ciphertext) == xks_error
        assert attempt(f"openssl req -new {pkcs11.engine_key('p384')} -subj /CN=late").returncode != 0
        self.pkcs11_agent.wait_until(lambda: pkcs11_log in self.pkcs11_agent.output())
