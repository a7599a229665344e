"""A restore returns the last state to clients that know nothing of it."""

import json
import time
from datetime import UTC, datetime
from pathlib import Path

import boto3
import hvac
from integrations.harness.cluster import Cluster, conclave, start_agent, start_aws_agent, variables_of
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.harness.transit import start_transit_agent
from integrations.tests.kmip import agent as kmip
from integrations.tests.support.backup_store import wait_until_saved

from lib.harness.client import encode
from lib.harness.kmip import ACTIONS
from lib.harness.tls import create_certificate

TEXT = b"hello"


class Team:
    """An account that is newer than the backup, with clients of three protocols that never restart."""

    def __init__(self, location):
        self.location = location
        self.cluster = Cluster("--nodes 1", f'[backup]\nto = "{location}"\n')
        self.removed = [self.cluster.create_principal(name, "key-user") for name in ("deleted", "revoked", "demoted")]
        run("conclave key create --alias first")
        run("conclave backup journal set require")
        wait_until_saved(self.cluster)

        run("conclave account create pay --operator pay.ada --operator pay.ben")
        for name in ("pay.ada", "pay.app"):
            run(f"conclave pki issue client {name} --dir {self.cluster.folder}/pki --days 7")
        statement = {"Effect": "Allow", "Action": ACTIONS, "Resource": "*"}
        Path("kmip.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
        lead = variables_of("pay.ada")
        run("conclave role create kmip --policy kmip.json", lead)
        run("conclave principal create pay.app --role key-administrator --role key-user --role kmip", lead)
        self.app = variables_of("pay.app")
        self._start_clients()

    def _start_clients(self):
        agent = start_aws_agent(self.app)
        self.kms = boto3.client(
            "kms",
            endpoint_url=agent["AWS_ENDPOINT_URL"],
            region_name=agent["AWS_REGION"],
            aws_access_key_id=agent["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=agent["AWS_SECRET_ACCESS_KEY"],
        )
        self.key = self.create_key()
        self.kms.create_alias(AliasName=kmip.PARENT, TargetKeyId=self.key)
        self.ciphertexts = [self.encrypt(kmip.PARENT)]

        transit = start_transit_agent(self.app)
        self.transit = hvac.Client(transit.url, transit.token).secrets.transit
        self.transit.create_key("data")
        self.transit.rotate_key("data")
        self.of_transit = self.transit.encrypt_data("data", encode(TEXT))["data"]["ciphertext"]

        create_certificate("kmip-server")
        create_certificate("kmip-client")
        files = "--kmip-tls-cert kmip-server.pem --kmip-tls-key kmip-server.key --kmip-client kmip-client.pem"
        start_agent(f"--kmip-listen {kmip.ADDRESS} --kmip-key {kmip.PARENT} {files}", kmip.PORT, self.app)
        self.stored_key = conclave(f"stored-key create {kmip.PARENT} --name disk", self.app)["stored_key_id"]
        self.value = kmip.get(self.stored_key)
        assert len(self.value) == 32

    def create_key(self):
        return self.kms.create_key()["KeyMetadata"]["Arn"]

    def encrypt(self, key):
        return self.kms.encrypt(KeyId=key, Plaintext=TEXT)["CiphertextBlob"]

    def assert_clients_work(self):
        wait_for("the agent to reach the node", lambda: kmip.get(self.stored_key) == self.value)
        for ciphertext in [*self.ciphertexts, self.encrypt(kmip.PARENT)]:
            assert self.kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == TEXT
        assert self.transit.decrypt_data("data", self.of_transit)["data"]["plaintext"] == encode(TEXT)
        assert self.transit.encrypt_data("data", encode(TEXT))["data"]["ciphertext"].startswith("vault:v2:")

    def lose_and_restore(self, flags=""):
        self.cluster.wipe()
        report = self.cluster.restore(f"{self.location} {flags}")
        wait_until_saved(self.cluster)
        return report


def check_last_state(team):
    def use_removed_rights():
        return [attempt("conclave encrypt first --output json", it, "x").returncode == 0 for it in team.removed]

    assert all(use_removed_rights())
    run("conclave principal remove deleted")
    run(f"conclave certificate revoke --file {team.cluster.folder}/pki/revoked.pem")
    run("conclave principal set-roles demoted --role auditor")
    report = team.lose_and_restore()
    assert report["journal"]["new_keys"] >= 2 and not report["hold_clients"], report
    team.assert_clients_work()
    assert not any(use_removed_rights())
    ok("without a repair, boto3, hvac and KMIP work in a new account, and three removed rights stay removed")


def check_going_back(team):
    second = int(time.time()) + 1
    wait_for("the next second", lambda: time.time() > second + 0.2)
    run(f"conclave stored-key destroy {kmip.PARENT} --name disk --deactivate", team.app)
    assert kmip.get(team.stored_key) != team.value
    key = team.create_key()
    later = team.encrypt(key)
    team.lose_and_restore(f"--until {datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%SZ}")
    run("conclave recover admit-clients")
    team.lose_and_restore()
    assert conclave(f"backup import-keys {team.location} --yes {team.cluster.share_flags}")["restored_keys"] == 1
    team.kms.enable_key(KeyId=key)
    team.ciphertexts.append(later)
    team.assert_clients_work()
    ok("--until undoes a destruction, a second restore does not repeat it, and an import adds the later key")
