"""Follows the static pod's part of docs/integrations/kubernetes-secrets.md. The key is in the sealing domain."""

import base64
import json
import pathlib
import shutil

from chart import REPOSITORY, run, wait_for
from integrations.harness.guide import Guide
from integrations.harness.processes import listens
from kubernetes import call, get, is_ready, start_api_server
from pods import SEALING_HOST

PAGE = "docs/integrations/kubernetes-secrets.md"
PAGE_KEY_ID = "65f306a7-4500-461a-8b08-79658aa36d0c"
PAGE_PASSWORD = b"hunter2"
SOCKET = "/run/conclave-kubernetes/kms.sock"
ENCRYPTION = "--encryption-provider-config encryption.yaml"


def start_encrypting_api_server(sealing, machine):
    """Starts the static pod on `machine`, and then the API server, as after a boot."""
    guide = Guide(PAGE)
    guide.replace(PAGE_KEY_ID, create_key_and_principal(sealing))
    shutil.copy(REPOSITORY / "scripts/packaging/files/conclave-kubernetes.yaml", ".")
    domain_id = sealing.placeholders["ID_OF_THE_SEALING_DOMAIN"]
    guide.shell(f"CONCLAVE_ENDPOINTS=https://{SEALING_HOST}:7400 CONCLAVE_DOMAIN_ID={domain_id}")
    guide.follow("Run the provider as a static pod", "Configure the API server")
    wait_for("the socket of the static pod", lambda: listens(SOCKET))
    print("ok  the kubelet starts the static pod without an API server")

    start_api_server(ENCRYPTION)
    guide.follow("Encrypt the existing Secrets")
    check_encrypted("default/database", PAGE_PASSWORD)

    path = f"/api/v1/namespaces/kube-system/pods/conclave-kubernetes-{machine.name}"
    wait_for("the mirror pod", lambda: call("GET", path)[0] == 200 and is_ready(get(path)))
    machine.kill(get(path))
    wait_for("a new provider", lambda: get(path)["status"]["containerStatuses"][0]["restartCount"] and listens(SOCKET))
    # The new API server has no seed in memory, so it must ask the provider.
    start_api_server(ENCRYPTION)
    assert base64.b64decode(get("/api/v1/namespaces/default/secrets/database")["data"]["password"]) == PAGE_PASSWORD
    print("ok  a Secret is unreadable in etcd, and a new API server reads it through the restarted static pod")


def check_encrypted(secret, content):
    """Checks the stored form of NAMESPACE/NAME."""
    stored = run("etcdctl", "get", f"/registry/secrets/{secret}", "--print-value-only", encoding="latin-1")
    assert stored.startswith("k8s:enc:kms:v2:conclave:"), stored[:40]
    assert content.decode() not in stored and base64.b64encode(content).decode() not in stored


def create_key_and_principal(sealing):
    """Returns the id of the key, and leaves the TLS files where the page expects them."""
    key = sealing.administrator.json("key", "create", "--alias", "alias/kubernetes")
    statement = {"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Decrypt"], "Resource": key["arn"]}
    policy = pathlib.Path("kubernetes.json").resolve()
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    sealing.operator("role", "create", "kubernetes", "--policy", policy)
    sealing.operator("principal", "create", "kubernetes", "--role", "kubernetes")
    run("conclave", "pki", "issue", "client", "kubernetes", "--dir", sealing.folder / "pki", "--out", ".")
    shutil.copy(sealing.folder / "pki/ca.pem", ".")
    return key["key_id"]
