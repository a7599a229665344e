"""One limit for clients of every protocol at three nodes, while leaders die and all nodes restart."""

import json
import os
import random
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from botocore.config import Config
from integrations.harness.cluster import Cluster, Node, audit, conclave, start_agent, start_aws_agent
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.harness.transit import start_transit_agent
from integrations.tests.kmip import agent as kmip
from integrations.tests.short import kubernetes
from integrations.tests.short.limits import limit
from integrations.tests.support import pkcs11, xks
from integrations.tests.support.pkcs11_library import LIBRARY

NEEDS = [LIBRARY, "libp11"]
USES_MAX = 1_000
BATCH_ITEMS = 23
USES = {"Encrypt", "Decrypt", "ReEncrypt", "GenerateDataKey", "GetStoredKey", "Sign"}

# Each sends one request, and tells whether it has succeeded.
Protocols = dict[str, Callable[[], object]]


def main() -> None:
    cluster, store = xks.start_cluster()
    owner = kmip.start_kmip_agent(cluster)
    key = conclave(f"key describe {kmip.PARENT}")["key_id"]
    stored_key = conclave(f"stored-key create {key} --name disk", owner)["stored_key_id"]
    protocols = connect_clients(cluster, xks.KeyStore(store.access_key_id, store.secret, key, base=store.base))
    protocols["KMIP"] = lambda: isinstance(kmip.get(stored_key), bytes)
    first_index = put_limit(key, USES_MAX)

    assert not [name for name, use in protocols.items() if not succeeds(use)]
    use_during(protocols, lambda: cluster.restart(cluster.leader()))
    use_during(protocols, lambda: restart_all(cluster))
    assert len(list_uses(key, first_index)) < USES_MAX, "the last burst must meet the limit"
    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        bursts = [pool.submit(send_burst, key, node) for node in cluster.nodes]
        cluster.restart(cluster.leader())
        for burst in bursts:
            burst.result()
    for node in cluster.nodes:
        send_burst(key, node)

    assert not [name for name, use in protocols.items() if succeeds(use)]
    uses = list_uses(key, first_index)
    assert len(uses) == USES_MAX, Counter(entry["action"] for entry in uses)
    assert len({entry["node"] for entry in uses}) == len(cluster.nodes)
    ok(f"exactly {USES_MAX} uses commit, through {', '.join(protocols)}, killed leaders and a restart of all nodes")

    limit_signatures()


def connect_clients(cluster: Cluster, store: xks.KeyStore) -> Protocols:
    key = store.key
    run(f"conclave alias create transit/data {key}")
    transit = start_transit_agent()
    os.environ.update(start_aws_agent())
    sdk = boto3.client("kms", config=Config(retries={"total_max_attempts": 1}))
    start_agent(f"--kubernetes-socket {kubernetes.SOCKET} --kubernetes-key {key}", kubernetes.SOCKET)
    blob = conclave(f"data-key {key}")["ciphertext"]
    Path("rows").write_text(f"{blob}\n" * BATCH_ITEMS)

    def at_any_node(command: str) -> bool:
        endpoint = f"--endpoints https://{random.choice(cluster.nodes).api} --timeout 5"
        return attempt(f"conclave {command} {endpoint}").returncode == 0

    return {
        "gRPC": lambda: at_any_node(f"data-key {key}"),
        "batches": lambda: at_any_node("re-encrypt --lines --in rows"),
        "the AWS API": lambda: sdk.encrypt(KeyId=key, Plaintext=b"a"),
        "transit": lambda: transit.send("POST", "transit/encrypt/data", {"plaintext": "YQ=="}).status == 200,
        "Kubernetes": lambda: kubernetes.call("Encrypt", b"seed", b"uid"),
        "XKS": lambda: random.choice(store.on_each_node()).attempt("encrypt", xks.encrypt_body()) == "ok",
    }


def succeeds(use: Callable[[], object]) -> bool:
    try:
        return bool(use())
    except Exception:  # noqa: BLE001 - each library has its own errors for a refusal and for a dead node
        return False


def use_during(protocols: Protocols, fault: Callable[[], None]) -> None:
    with ThreadPoolExecutor(len(protocols)) as pool:
        calls = [pool.submit(succeeds, use) for _ in range(6) for use in protocols.values()]
        fault()
        assert any([call.result() for call in calls])  # noqa: C419 - waits for every call


def send_burst(key: str, node: Node) -> None:
    attempt(f"conclave bench {key} --batch 37 --clients 4 --seconds 1 --endpoints https://{node.api}")


def restart_all(cluster: Cluster) -> None:
    for node in cluster.nodes:
        cluster.kill(node)
    for node in cluster.nodes:
        node.start()
        run(f"conclave operator unseal --endpoints https://{node.api} {cluster.share_flags}")
    for node in cluster.nodes:
        command = f"conclave whoami --endpoints https://{node.api}"
        wait_for(node.name, lambda command=command: attempt(command).returncode == 0)


def put_limit(key: str, uses: int) -> int:
    """Returns the index of the audit entry."""
    allow = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
    Path("policy.json").write_text(json.dumps({"Statement": [allow, limit("All", "Deny", uses) | {"Principal": "*"}]}))
    run(f"conclave key policy put {key} --in policy.json")
    return int(audit(f"--resource {key} --action PutKeyPolicy")[-1]["index"])


def list_uses(key: str, first_index: int) -> list[dict[str, object]]:
    entries = audit(f"--resource {key} --outcome success --limit 5000")
    return [entry for entry in entries if entry["index"] > first_index and entry["action"] in USES]


def limit_signatures() -> None:
    key = conclave("key create --alias signer --spec ECC_NIST_P256 --usage SIGN_VERIFY")["key_id"]
    pkcs11.serve("signer")
    os.environ["PKCS11_MODULE_PATH"] = pkcs11.library_path()
    first_index = put_limit(key, 3)
    signed = [attempt(f"openssl req -new {pkcs11.engine_key('signer')} -subj /CN=a").returncode == 0 for _ in range(5)]
    assert signed == [True] * 3 + [False] * 2 and len(list_uses(key, first_index)) == 3, signed
    ok("PKCS#11 makes exactly the allowed signatures")
