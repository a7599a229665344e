"""Principals whose roles have limits on uses, for the benchmarks."""

import http.client
import json
import math
import ssl

from lib.harness.benchmark import DevCluster
from lib.harness.client import Json

# The most roles of a principal, and the most limits of a role. One use then creates a counter for each pair.
ROLES = 16
LIMITS = 4
PRINCIPALS = 250


def create_caller(cluster: DevCluster, *, has_limit: bool) -> list[str]:
    """Creates a key, and a principal with one role. Returns the arguments for `conclave bench`."""
    name = "limited" if has_limit else "unlimited"
    _create_role(cluster, name, [_limit("Bulk", "Deny")] if has_limit else [])
    cluster.json(f"principal create {name} --role {name}")
    certificate, key = _certify(cluster, name)
    return [cluster.json("key create")["key_id"], "--client-cert", certificate, "--client-key", key]


def add_counters(cluster: DevCluster, count: int) -> int:
    """Lets many principals use a key under ever new roles. Returns the number of the counters, which live for an hour."""
    rounds = math.ceil(count / (PRINCIPALS * ROLES * LIMITS))
    names = [f"crowd-{number}" for number in range(PRINCIPALS)]
    host, _, port = cluster.listed[0]["api"].rpartition(":")
    contexts = []
    for name in names:
        contexts.append(ssl.create_default_context(cafile=cluster.env["CONCLAVE_CA_CERT"]))
        contexts[-1].load_cert_chain(*_certify(cluster, name))
    body = json.dumps({"KeyId": cluster.json("key create")["key_id"], "Plaintext": "YQ=="})
    headers = {"X-Amz-Target": "TrentService.Encrypt", "Content-Type": "application/x-amz-json-1.1"}
    folder = cluster.folder.parent / "crowd"
    folder.mkdir()
    for turn in range(rounds):
        roles = [f"crowd-{turn}-{number}" for number in range(ROLES)]
        for role in roles:
            _create_role(cluster, role, [_limit(f"L{number}", "Alert") for number in range(LIMITS)])
        holders = (f"[principals.{name}]\nroles = {json.dumps(roles)}\n" for name in names)
        (folder / "crowd.toml").write_text("".join(holders))
        cluster.json(f"apply -f {folder} --yes")
        for context in contexts:
            connection = http.client.HTTPSConnection(host, int(port), context=context)
            connection.request("POST", "/", body, headers)
            response = connection.getresponse()
            assert response.status == http.client.OK, response.read()
            connection.close()
    listed = cluster.json(f"principal list --limits-of {names[-1]}")["limits"]
    assert [limit["uses"] for limit in listed] == [1] * ROLES * LIMITS, listed
    return rounds * PRINCIPALS * ROLES * LIMITS


def _limit(sid: str, effect: str) -> Json:
    condition = {"NumericGreaterThanEquals": {"conclave:UsesInHour": 1_000_000_000}}
    return {"Sid": sid, "Effect": effect, "Action": "kms:*", "Resource": "*", "Condition": condition}


def _create_role(cluster: DevCluster, name: str, limits: list[Json]) -> None:
    file = cluster.folder.parent / "policy.json"
    file.write_text(json.dumps({"Statement": [{"Effect": "Allow", "Action": "kms:*", "Resource": "*"}, *limits]}))
    cluster.json(f"role create {name} --policy {file}")


def _certify(cluster: DevCluster, name: str) -> tuple[str, str]:
    """Returns the files of a new certificate and of its key."""
    cluster.json(f"pki issue client {name} --dir {cluster.folder}/pki --days 1")
    return f"{cluster.folder}/pki/{name}.pem", f"{cluster.folder}/pki/{name}.key"
