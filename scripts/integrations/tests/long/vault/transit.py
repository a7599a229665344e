"""Unmodified clients of the transit API, each with the actions that the guide names. The quick lane has hvac."""

import json
import re
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave, start_agent
from integrations.harness.guide import Guide
from integrations.harness.processes import attempt, ok, refused, run, wait_for
from integrations.harness.transit import start_transit_agent
from integrations.tests.support.cosign import VERIFY, sign_and_verify
from integrations.tests.support.sealed_server import SealedServer

from lib.harness.client import encode
from lib.harness.transit import Transit

NEEDS = ["bao", "cosign", "sops", "tofu"]
WRONG_TOKEN = {"VAULT_TOKEN": "wrong"}
PLAINTEXT_BYTES_MAX = (24 << 20) - (8 << 10)
MAIN_TF = """
terraform {
  encryption {
    key_provider "openbao" "conclave" { key_name = "app" }
    method "aes_gcm" "conclave" { keys = key_provider.openbao.conclave }
    state { method = method.aes_gcm.conclave }
  }
}
output "password" { value = "hunter2" }
"""


def main():
    cluster = Cluster()

    def connect(name, port, key, *actions):
        arn = conclave(f"key describe alias/transit/{key}")["arn"]
        rights = {"Effect": "Allow", "Action": ["kms:DescribeKey", *actions], "Resource": arn}
        return start_transit_agent(cluster.create_principal(name, statements=rights), port).variables()

    check_seal(cluster)
    administrator = start_transit_agent(port=8101)
    check_sops(connect("sops", 8102, "app", "kms:Encrypt", "kms:Decrypt"), administrator)
    check_opentofu(connect("tofu", 8103, "app", "kms:GenerateDataKey", "kms:Decrypt"), administrator)
    run("cosign generate-key-pair --kms hashivault://signer", administrator.variables())
    check_cosign(connect("cosign", 8104, "signer", "kms:GetPublicKey", "kms:Sign", "kms:Verify"))
    check_listeners()
    check_large_bodies()


def check_seal(cluster):
    with Guide("docs/integrations/transit.md") as guide:
        guide.follow("Create the key and the principal", "Start the agent", "Encrypt and decrypt", "Unseal OpenBao")
        bao = SealedServer("bao", {"VAULT_TOKEN": Path("transit.token").read_text().strip()})
        guide.shell("kill $BAO; wait $BAO")
        bao.restart()
        ok("OpenBao initializes with the transit seal, and unseals after a restart")
        guide.follow("Rotate the key")
    bao.restart()
    wait_for("OpenBao to notice version 2", lambda: "upgrading stored keys" in bao.server.output())
    cluster.kill(cluster.leader())
    bao.restart()
    ok("after a rotation, OpenBao unseals and encrypts its root key again; also without Conclave's leader")

    bao.assert_exits_at_start("Code: 403", **WRONG_TOKEN)
    run("conclave key disable alias/transit/app")
    bao.assert_exits_at_start("disabled")
    run("conclave key enable alias/transit/app")
    ok("OpenBao does not start with a wrong token or a disabled key")


def check_sops(env, administrator):
    file = Path("secrets.yaml")
    file.write_text("password: hunter2\n")
    run(f"sops encrypt --in-place --hc-vault-transit {env['VAULT_ADDR']}/v1/transit/keys/app {file}", env)
    assert "hunter2" not in file.read_text()
    administrator.write("keys/app/rotate")
    assert run(f"sops decrypt {file}", env) == "password: hunter2\n"
    refused(f"sops decrypt {file}", "403", env | WRONG_TOKEN)
    assert len(audit("--principal sops --action Decrypt")) == 1
    ok("SOPS encrypts, and decrypts after a rotation")


def check_opentofu(env, administrator):
    Path("main.tf").write_text(MAIN_TF)
    run("tofu init", env)
    run("tofu apply -auto-approve", env)
    assert "hunter2" not in Path("terraform.tfstate").read_text()
    administrator.write("keys/app/rotate")
    assert run("tofu output -raw password", env) == "hunter2"
    refused("tofu output -raw password", "403", env | WRONG_TOKEN)
    ok("OpenTofu encrypts its state, and reads the state after a rotation")


def check_cosign(env):
    sign_and_verify("hashivault://signer", env)
    run(f"{VERIFY} --key cosign.pub release.txt")
    ok("cosign creates a key and signs; the signature verifies through the agent, and offline")


def check_listeners():
    subject = "-subj /CN=agent -addext subjectAltName=IP:127.0.0.1"
    run(f"openssl req -x509 -newkey rsa:2048 -noenc {subject} -keyout tls.key -out tls.pem")
    common = "--transit-token-file other.token --transit-mount team"
    start_agent(f"{common} --transit-listen 127.0.0.1:8105 --transit-tls-cert tls.pem --transit-tls-key tls.key", 8105)
    start_agent(f"{common} --transit-socket /run/transit.sock", "/run/transit.sock")
    run("conclave key create --alias alias/team/app")
    encrypt = "bao write -field=ciphertext team/encrypt/app plaintext=YQ=="
    token = Path("other.token")
    for address in ("https://127.0.0.1:8105", "unix:///run/transit.sock"):
        env = {"VAULT_ADDR": address, "VAULT_CACERT": "tls.pem", "VAULT_TOKEN": token.read_text().strip()}
        assert run(encrypt, env).startswith("vault:v1:")
        refused(encrypt, "Code: 403", env | {"VAULT_TOKEN": None})
    ok("TLS and a socket serve another mount, and demand the token")

    token.write_text(secrets.token_hex(32))
    wait_for("the new token", lambda: attempt(encrypt, env | {"VAULT_TOKEN": token.read_text()}).returncode == 0, 1)
    refused(encrypt, "Code: 403", env)
    env["VAULT_TOKEN"] = token.read_text()
    token.unlink()
    wait_for("the revocation", lambda: "Code: 403" in attempt(encrypt, env).stderr, 1)
    ok("without a restart, a new token replaces the old token, and a deleted file refuses everybody")


def check_large_bodies():
    process = start_agent("--transit-listen 127.0.0.1:8106 --transit-token-file large.token", 8106).process
    agent = Transit("http://127.0.0.1:8106", Path("large.token").read_text().strip())
    largest, context = encode(secrets.token_bytes(PLAINTEXT_BYTES_MAX)), encode(bytes(6000))
    old = agent.write("encrypt/app", plaintext=largest, context=context)["ciphertext"]
    new = agent.write("rewrap/app", ciphertext=old, context=context)["ciphertext"]
    escaped = json.dumps({"ciphertext": new, "context": context}).replace("+", r"\u002B").replace("/", r"\/")
    assert agent.send("POST", "transit/decrypt/app", escaped.encode()).json()["data"]["plaintext"] == largest
    batch = agent.send("POST", "transit/encrypt/app", {"batch_input": [{"plaintext": largest}, {"plaintext": "YQ=="}]})
    assert batch.status == 400 and ["error" in item for item in batch.json()["data"]["batch_results"]] == [False, True]
    ok("the largest plaintext rewraps, and decrypts with the escapes of .NET and PHP; a batch takes no byte more")

    def read_peak_kib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1])

    single_kib, body = read_peak_kib(), json.dumps({"plaintext": largest}).encode()
    with ThreadPoolExecutor(16) as pool:
        calls = [pool.submit(lambda: agent.send("POST", "transit/encrypt/app", body).status) for _ in range(16)]
        while not all(call.done() for call in calls):
            agent.write("encrypt/app", plaintext="YQ==")
    assert {call.result() for call in calls} - {429} == {200}
    assert read_peak_kib() < 3 * single_kib, f"{read_peak_kib()} KiB, and {single_kib} KiB for one request"
    ok(f"16 such requests at once take {read_peak_kib() >> 10} MiB, and small calls succeed beside them")
