"""An expired access key is refused and audited on every node, and after the restore of a backup from its lifetime."""

import os
import time
from unittest.mock import patch

import boto3
from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.tests.support.web_identity import error_of

from lib.harness.clock import Clock
from lib.harness.dev import read_variables


def main():
    with patch.dict(os.environ, Clock.starting_at(int(time.time()) - 2 * 86_400).env):
        cluster = Cluster("--sigv4")
        lasting = conclave("access-key create")
        run("conclave access set --access-key-days 1")
        expired = conclave("access-key create")
        run("conclave backup create --to backups")
    os.environ.update(read_variables(cluster.folder))
    for node in cluster.nodes:
        cluster.kill(node)
    for node in cluster.nodes:
        node.start()
        run(f"conclave operator unseal --endpoints https://{node.api} {cluster.share_flags}")
    check(cluster, cluster.nodes, lasting, expired)
    ok("every node refuses the expired key, audits that, and accepts the older key")
    cluster.wipe_and_restore("backups", conclave("backup list backups")["backups"][0]["id"])
    check(cluster, cluster.nodes[:1], lasting, expired)
    ok("so does the restored node")


def check(cluster, nodes, lasting, expired):
    for node in nodes:
        wait_for(node.name, lambda at=node.api: attempt(f"conclave whoami --endpoints https://{at}").returncode == 0)
        connect(cluster, node, lasting).list_keys()
        assert "expired" in error_of(connect(cluster, node, expired).list_keys)
    denials = audit("--action ListKeys --outcome denied")
    assert {(it["node"], it["access_key_id"]) for it in denials} == {
        (it.name, expired["access_key_id"]) for it in nodes
    }


def connect(cluster, node, key):
    session = boto3.Session(key["access_key_id"], key["secret_access_key"], region_name="local")
    return session.client("kms", endpoint_url=f"https://{node.sigv4}", verify=cluster.ca)
