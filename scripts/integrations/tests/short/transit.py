"""The transit API with hvac, and the agent's token."""

import json
from pathlib import Path

import hvac
from integrations.harness.cluster import Cluster, audit, restart_agent
from integrations.harness.processes import ok, run, wait_for
from integrations.harness.transit import start_transit_agent

from lib.harness.client import encode
from lib.harness.web import send

TEXT, OTHER = encode(b"hello"), encode(b"other")
BODY_BYTES_MAX = 40 << 20


def main():
    cluster = Cluster("--nodes 1")
    agent = start_transit_agent(cluster.create_principal("app", "key-administrator", "key-user"))
    client = hvac.Client(agent.url, agent.token)
    assert client.is_authenticated()
    check_encryption(client.secrets.transit)
    check_signatures(client.secrets.transit)
    check_token(agent)
    check_requests_without_token(agent)
    check_refusals(agent, client.secrets.transit)
    cluster.kill(cluster.nodes[0])
    wait_for("the agent to report the outage", lambda: send("GET", f"{agent.url}/v1/sys/health").status == 503)
    assert client.sys.is_sealed()
    ok("without a ready node, the agent looks like a sealed Vault")
    restart_agent(8100)
    wait_for("the restarted agent to report the outage", client.sys.is_sealed)
    assert client.is_authenticated()
    ok("the agent starts again without a node, and keeps its token")


def check_encryption(transit):
    transit.create_key("data")
    old = transit.encrypt_data("data", TEXT)["data"]["ciphertext"]
    transit.rotate_key("data")
    assert transit.read_key("data")["data"]["latest_version"] == 2
    new = transit.rewrap_data("data", old)["data"]["ciphertext"]
    assert old.startswith("vault:v1:") and new.startswith("vault:v2:")
    key = transit.generate_data_key("data", "plaintext")["data"]
    batch = [{"ciphertext": text} for text in (old, new, key["ciphertext"])]
    results = transit.decrypt_data("data", batch_input=batch)["data"]["batch_results"]
    assert [result["plaintext"] for result in results] == [TEXT, TEXT, key["plaintext"]]
    ok("hvac creates, rotates, encrypts, rewraps, makes a data key and decrypts a batch")


def check_signatures(transit):
    transit.create_key("signer", key_type="ecdsa-p256")
    # hvac cannot create a key of the type `hmac`.
    run("conclave key create --alias alias/transit/mac --spec HMAC_256 --usage GENERATE_VERIFY_MAC")
    signature = transit.sign_data("signer", TEXT)["data"]["signature"]
    mac = transit.generate_hmac("mac", TEXT)["data"]["hmac"]
    for name, proof in (("signer", {"signature": signature}), ("mac", {"hmac": mac})):
        assert transit.verify_signed_data(name, TEXT, **proof)["data"]["valid"] is True
        assert transit.verify_signed_data(name, OTHER, **proof)["data"]["valid"] is False
    ok("signatures and HMACs verify only for their input")


def check_token(agent):
    entries = audit("--principal app")
    assert {"CreateKey", "Encrypt", "Decrypt", "Sign", "GenerateMac"} <= {entry["action"] for entry in entries}
    for headers in ({}, *({"X-Vault-Token": token} for token in ("", agent.token[:-1], agent.token + "x"))):
        response = send("POST", f"{agent.url}/v1/transit/encrypt/data", {"plaintext": TEXT}, headers)
        assert (response.status, response.json()) == (403, {"errors": ["permission denied"]})
    assert audit("--principal app") == entries
    assert agent.token not in Path("agent.log").read_text() + json.dumps(entries)
    ok("a missing or wrong token gets 403, and does not reach the cluster")


def check_requests_without_token(agent):
    system = hvac.Client(agent.url, token="").sys
    wait_for("a healthy agent", lambda: system.read_health_status().status_code == 200)
    assert system.is_initialized() and system.read_leader_status()["ha_enabled"] is False
    login = send("POST", f"{agent.url}/v1/auth/approle/login", {"role_id": "app"})
    assert login.status == 403 and b"no login methods" in login.body
    signed = send("POST", f"{agent.url}/", {}, {"Authorization": "AWS4-HMAC-SHA256 Credential=test"})
    assert signed.status == 403 and b"--listen" in signed.body
    ok("health needs no token, and a login or an AWS client learns why it is refused")


def check_refusals(agent, transit):
    def status(path, **fields):
        return agent.send("POST", f"transit/{path}", fields).status

    assert status("encrypt/typo", plaintext=TEXT) == 400
    assert transit.list_keys()["data"]["keys"] == ["data", "mac", "signer"]
    assert agent.send("GET", "transit/export/encryption-key/data").status == 403
    bound = agent.write("encrypt/data", plaintext=TEXT, context=TEXT)["ciphertext"]
    assert [status("decrypt/data", ciphertext=bound, context=text) for text in (TEXT, OTHER, "")] == [200, 400, 400]
    too_large = agent.send("POST", "transit/encrypt/data", b'{"plaintext":"%s"}' % (b"AAAA" * ((8 << 20) - 16)))
    assert too_large.status == 400 and b"decrypt must take the result" in too_large.body
    assert agent.send("POST", "transit/encrypt/data", b" " * (BODY_BYTES_MAX + 1)).status == 413
    ok("a typing error creates no key, an export and an oversized body are refused, and a context binds")

    run("conclave key disable alias/transit/data")
    assert status("decrypt/data", ciphertext=bound, context=TEXT) == 400
    run("conclave principal set-roles app --role auditor")
    assert status("sign/signer", input=TEXT) == 403
    ok("a disabled key and a lost role stop the next call")
