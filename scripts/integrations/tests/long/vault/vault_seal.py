"""Vault's seal `awskms`, from the guide: restarts, a rotation, a change of the key, and the failures."""

import json
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import ok, run
from integrations.tests.support.sealed_server import SealedServer

NEEDS = ["vault"]
CREDENTIALS = {
    "AWS_ACCESS_KEY_ID": None,
    "AWS_SECRET_ACCESS_KEY": None,
    "AWS_SHARED_CREDENTIALS_FILE": "agent.credentials",
}


def main():
    Cluster()
    with Guide("docs/integrations/vault-seal.md") as guide:
        guide.leave_to("scripts/packaging/tests/lifecycle", "Start Vault after the agent")
        guide.follow("Create the key and the principal", "Start Vault")
        vault = SealedServer("vault", CREDENTIALS)
        guide.shell("kill $VAULT; wait $VAULT")
        vault.restart()
        guide.follow("Rotate the key")
        vault.restart()
        ok("Vault unseals after a restart, and after a rotation")

    policy = json.loads(Path("vault.json").read_text())
    old, new = policy["Statement"]["Resource"], conclave("key create")["arn"]
    policy["Statement"]["Resource"] = [old, new]
    Path("vault.json").write_text(json.dumps(policy))
    run("conclave role attach-policy vault --policy vault.json")
    run(f"conclave alias update alias/vault-seal --key {new}")
    vault.restart()
    run(f"conclave key disable {old}")
    vault.restart()
    ok("one restart after the alias has moved, Vault unseals without the old key")

    run(f"conclave key disable {new}")
    assert vault.serves_the_secret()
    server = vault.start()
    server.wait_until(lambda: "DisabledException" in server.output())
    assert vault.client.send("GET", "sys/seal-status").json()["sealed"]
    run(f"conclave key enable {new}")
    server.wait_until(vault.serves_the_secret)
    ok("under a disabled key, a restarted Vault stays sealed until the key is enabled")

    guide.shell("kill $AGENT; wait $AGENT")
    vault.assert_exits_at_start("connection refused")
    ok("Vault exits without the agent")
