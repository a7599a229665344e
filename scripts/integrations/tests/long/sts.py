"""boto3 and SOPS use the tokens of a real kube-apiserver, with only environment variables."""

import os
import time
from pathlib import Path

import boto3
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from integrations.harness import kubernetes
from integrations.harness.cluster import Cluster, audit
from integrations.harness.guide import Guide
from integrations.harness.processes import ok, refused, run
from integrations.tests.support.web_identity import act_as_pod, error_of, read_token

from lib.harness.issuer import sign

NEEDS = ["sops", *kubernetes.PROGRAMS]
SUBJECT = "system:serviceaccount:shop:app"
ENCRYPT = {"KeyId": "alias/shop", "Plaintext": b"x"}
SOPS = "sops decrypt secret.enc.yaml"


def main():
    cluster, api = Cluster("--sigv4"), kubernetes.ApiServer()
    api.start()
    with Guide("docs/integrations/workload-identity.md") as guide:
        guide.replace("https://kubernetes.default.svc.cluster.local", kubernetes.URL)
        guide.replace("https://k8s.example.com:6443", kubernetes.URL)
        guide.replace("kms.example.com:7443", cluster.nodes[0].sigv4)
        guide.follow("Register the issuer", "Let a service account take a role", "Use the role in a pod")
        guide.follow("Use the role on the command line", "Find a subject in the audit log")
        act_as_pod(cluster, "shop")
        os.environ.update(AWS_ENDPOINT_URL_KMS=f"https://{cluster.nodes[2].sigv4}", AWS_REGION="local")
        clients = check_clients(cluster)
        guide.follow("Follow the keys", "Use fixed keys")
        check_refusals(api)
        run("conclave operator rotate-domain-key")
        for kms in clients:
            kms.encrypt(**ENCRYPT)
        ok("credentials outlive the change from followed to fixed keys, and a new domain key")
        check_removal(cluster, clients)
        check_recovery(cluster)
        guide.follow()


def check_clients(cluster):
    session = boto3.Session()
    ciphertext = session.client("kms").encrypt(**ENCRYPT)["CiphertextBlob"]
    assert session.get_credentials().method == "assume-role-with-web-identity"
    clients = [session.client("kms", endpoint_url=f"https://{node.sigv4}") for node in cluster.nodes]
    assert [kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] for kms in clients] == [b"x"] * 3
    assert "hunter2" not in Path("secret.enc.yaml").read_text()
    assert "hunter2" in run(SOPS)
    assert {entry["principal"] for entry in audit("--action Decrypt")} == {f"oidc/prod/{SUBJECT}"}
    ok("boto3 and SOPS work with the token; every node takes the credentials, and names the subject")
    return clients


def check_refusals(api):
    """The API server makes no expired or foreign token, so such tokens are signed here, with its key."""
    genuine = Path("token").read_text()
    header, claims = read_token(genuine)
    key = load_pem_private_key(Path(api.key).read_bytes(), None)
    Path("token").write_text(sign(key, header, claims))
    assert "hunter2" in run(SOPS), "an unchanged copy must work, or the refusals show nothing"
    run("kubectl create serviceaccount other -n shop")
    create, unverified = "kubectl create token -n shop", "No registered issuer"
    for flaw, token, reason in [
        ("the audience of AWS", run(f"{create} app --audience sts.amazonaws.com"), "Incorrect token audience"),
        ("the default audience", run(f"{create} app"), "Incorrect token audience"),
        ("another subject", run(f"{create} other --audience conclave-local"), "AccessDenied"),
        ("another issuer", sign(key, header, claims | {"iss": "https://other.test"}), unverified),
        ("another key", sign(rsa.generate_private_key(65537, 2048), header, claims), unverified),
        ("PS256 under a key for RS256", sign(key, header | {"alg": "PS256"}, claims), unverified),
        ("HS256 under the public key", sign(key, header | {"alg": "HS256"}, claims), unverified),
        ("the algorithm none", sign(key, header | {"alg": "none"}, claims), "InvalidIdentityToken"),
        ("an expired token", sign(key, header, claims | {"exp": int(time.time()) - 5}), "ExpiredTokenException"),
    ]:
        Path("token").write_text(token)
        assert reason in error_of(boto3.Session().client("kms").encrypt, **ENCRYPT), flaw
        assert_sops_fails(reason)
        ok(f"refused for boto3 and SOPS: {flaw}")
    Path("token").write_text(genuine)


def check_removal(cluster, clients):
    trust = f"shop --issuer prod --subject {SUBJECT}"
    run(f"conclave role distrust {trust}")
    for kms in clients:
        assert "the trust was removed" in error_of(kms.encrypt, **ENCRYPT)
    assert_sops_fails("AccessDenied")
    run(f"conclave role trust {trust} {cluster.share_flags}")
    assert "hunter2" in run(SOPS)
    assert "the trust was removed" in error_of(clients[0].encrypt, **ENCRYPT)
    ok("every node refuses the next call after the trust is removed; a new trust revives no credentials")


def check_recovery(cluster):
    """The survivor has missed the removal of the trust, so the recovery brings the trust back."""
    survivor, *others = cluster.nodes
    url = f"https://{survivor.sigv4}"
    os.environ.update(AWS_ENDPOINT_URL_STS=url, AWS_ENDPOINT_URL_KMS=url)
    session = boto3.Session()
    session.client("kms").encrypt(**ENCRYPT)
    cluster.kill(survivor)
    run(f"conclave role distrust shop --issuer prod --subject {SUBJECT}")
    for node in others:
        cluster.kill(node)
    (survivor.config.parent / "data").rename("old-data")
    run(f"conclave recover begin --data-dir old-data --config {survivor.config} --yes {cluster.share_flags}")
    survivor.start()
    run(f"conclave recover finish --endpoints https://{survivor.api} {cluster.share_flags}")
    assert SUBJECT in run("conclave role show shop")
    assert "older than a recovery" in error_of(session.client("kms").encrypt, **ENCRYPT)
    assert "hunter2" in run(SOPS)
    assert "older than a recovery" in error_of(session.client("kms").encrypt, **ENCRYPT)
    ok("a recovery that undoes the removal revives no credentials, and new credentials work")


def assert_sops_fails(reason):
    # SOPS wraps the error of STS in a box.
    output = " ".join(refused(SOPS, "AssumeRoleWithWebIdentity").replace("|", " ").split())
    assert reason in output, output
