"""AWS's external key store against three nodes: the specification, the guide, policies and outages.

No request can cause an InternalException, so the tests of the crate `api` inject that error.
"""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import botocore.session
from botocore.exceptions import ClientError
from botocore.validate import validate_parameters
from integrations.harness.cluster import audit, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import Server, listens, ok, wait_for
from integrations.tests.support import xks, xks_specification
from integrations.tests.support.xks_specification import all_calls, expect, key_calls

from lib.harness.web import send

PROBE_PORT = 7402


def main():
    cluster, store = xks.start_cluster("--sigv4")
    xks_specification.check_all(store)
    check_disable(store)
    check_key_rotation(store)
    check_credential_rotation(cluster, store)
    check_separate_credentials(cluster, store)
    check_condition_keys(cluster, store)
    check_service_principals(cluster, store)
    follow_guide(cluster, store)
    check_outages(cluster, store)
    check_throttling(cluster, store)


def check_disable(store):
    requests = [node.sign("decrypt", store.encrypt()) for node in store.on_each_node()]
    for command, expected in [("disable", "InvalidState"), ("enable", "ok")] * 5:
        conclave(f"key {command} {store.key}")
        assert [xks.outcome(xks.deliver(request)) for request in requests] == [expected] * 3
    ok("a disable stops the next call on every node, and an enable restores it")


def check_key_rotation(store):
    encrypted = []
    for number, node in enumerate(store.on_each_node()):
        conclave(f"key rotate {store.key}")
        encrypted.append(node.encrypt(bytes([number])))
    versions = {xks.decode(body["ciphertextMetadata"])[1:5] for body in encrypted}
    assert len(versions) == 3
    for node in store.on_each_node():
        assert [node.decrypt(body) for body in encrypted] == [b"\0", b"\1", b"\2"]
    ok("each rotation takes effect at once, and every node decrypts all versions")


def check_credential_rotation(cluster, store):
    principal, calls = cluster.create_principal("rotating", "key-user"), all_calls(store)
    old, new = (xks.KeyStore.create(principal, store.key) for _ in range(2))
    for node in new.on_each_node() + old.on_each_node():
        expect(node, calls, "ok")
    uses = audit(f"--principal {old.access_key_id} --action Encrypt")
    assert [entry["node"] for entry in uses] == [node.name for node in cluster.nodes]
    conclave(f"access-key delete {old.access_key_id}")
    for node in old.on_each_node():
        expect(node, calls, "AuthenticationFailed")
    expect(new, calls, "ok")
    ok("two credentials work at once without a restart, and a deleted credential fails on every node")
    conclave(f"certificate revoke --file {principal['CONCLAVE_CLIENT_CERT']}")
    expect(new, calls, "AuthenticationFailed")
    ok("a credential ends with the revocation of the certificate that has created it")


def check_separate_credentials(cluster, store):
    def describe_key(credential):
        client = botocore.session.get_session().create_client(
            "kms",
            "local",
            endpoint_url=f"https://{cluster.nodes[0].sigv4}",
            verify=cluster.ca,
            aws_access_key_id=credential.access_key_id,
            aws_secret_access_key=credential.secret,
        )
        try:
            return client.describe_key(KeyId=store.key)["KeyMetadata"]["KeyId"]
        except ClientError as error:
            return error.response["Error"]["Code"]

    created = conclave("access-key create")
    ordinary = xks.KeyStore(created["access_key_id"], created["secret_access_key"], store.key)
    assert describe_key(ordinary) == store.key
    assert describe_key(store) == "UnrecognizedClientException"
    expect(ordinary, all_calls(store), "AuthenticationFailed")
    ok("AWS's credential works only for XKS, and no ordinary access key does")


def create_limited_store(cluster, store, name, *roles, **statement):
    statement |= {"Action": ["kms:DescribeKey", "kms:Encrypt", "kms:Decrypt"], "Resource": "*"}
    return xks.KeyStore.create(cluster.create_principal(name, *roles, statements=[statement]), store.key)


def expect_with_facts(store, calls, facts, expected):
    expect(store, {operation: xks.with_facts(body, **facts) for operation, body in calls.items()}, expected)


def check_condition_keys(cluster, store):
    facts = {
        "awsPrincipalArn": xks.PRINCIPAL_ARN,
        "kmsKeyArn": xks.KEY_ARN,
        "kmsOperation": "ReEncrypt",
        "kmsViaService": "s3",
        "awsSourceVpc": "vpc-1",
        "awsSourceVpce": "vpce-2",
    }
    condition = {"StringEquals": {f"conclave:Xks{name[3:]}": value for name, value in facts.items()}}
    limited = create_limited_store(cluster, store, "limited", Effect="Allow", Condition=condition)
    calls = key_calls(store)
    expect_with_facts(limited, calls, facts, "ok")
    for name, value in facts.items():
        expect_with_facts(limited, calls, facts | {name: value + "x"}, "AccessDenied")
    expect_with_facts(limited, calls, facts | {"kmsViaService": None}, "AccessDenied")
    assert len(audit("--principal limited --outcome denied")) == len(calls) * (len(facts) + 1)
    assert limited.attempt("health", xks.health_body()) == "ok"
    ok("each of the six condition keys decides; AccessDeniedException is audited, and spares the health check")


def check_service_principals(cluster, store):
    condition = {"ArnNotLike": {"conclave:XksPrincipalArn": "arn:aws:iam::111122223333:*"}}
    strict = create_limited_store(
        cluster, store, "strict", "key-user", Sid="OurAccount", Effect="Deny", Condition=condition
    )
    services = ["ec2.amazonaws.com", "AWS Internal"]
    condition = {"StringEquals": {"conclave:XksPrincipalArn": services}}
    for_services = create_limited_store(cluster, store, "services", Effect="Allow", Condition=condition)
    calls = key_calls(store)
    expect(strict, calls, "ok")
    expect(for_services, calls, "AccessDenied")
    for service in services:
        expect_with_facts(strict, calls, {"awsPrincipalArn": service}, "AccessDenied")
        expect_with_facts(for_services, calls, {"awsPrincipalArn": service}, "ok")
    assert "OurAccount" in str(audit("--principal strict --outcome denied")[-1]["decided_by"])
    ok("a caller without an ARN can be allowed and escapes no Deny; the audit entry names the statement")


def follow_guide(cluster, store):
    node = cluster.nodes[0]
    with Guide("docs/integrations/aws-xks.md") as guide:
        guide.follow("Open the listener")
        for file in ["xks.pem", "xks.key"]:
            shutil.copy(file, node.config.parent)
        node.config.write_text(node.config.read_text().replace(xks.listener_section(store.port), ""))
        cluster.restart(node, Path("xks.toml").read_text())
        store.wait_until_healthy()
        guide.replace("https://xks.example.com", f"https://localhost:{store.port}")
        guide.shell(f"export CURL_CA_BUNDLE={xks.CA}")
        guide.follow("Create the key and the credential", "Check the endpoint", "Connect AWS")

        file = Path("xks.json").read_text()
        operation = botocore.session.get_session().get_service_model("kms").operation_model("CreateCustomKeyStore")
        validate_parameters(json.loads(file) | {"CustomKeyStoreName": "conclave"}, operation.input_shape)
        aws = xks.KeyStore.from_file(file, conclave("key describe alias/xks-billing")["key_id"])
        calls = key_calls(aws)
        expect(aws, calls, "ok")
        expect(replace(aws, key=store.key), calls, "AccessDenied")

        guide.follow("Limit the callers in AWS")
        encrypted = aws.encrypt(kmsRequestId="9d2c7a40-3b1e-4f6a-8c15-6e0b5a7d2f93", kmsViaService="s3")
        assert aws.attempt("metadata", xks.metadata_body()) == "ok"
        assert aws.attempt("decrypt", xks.with_facts(encrypted, kmsKeyArn=xks.KEY_ARN + "0")) == "AccessDenied"

        guide.replace("OLD_ACCESS_KEY_ID", aws.access_key_id)
        guide.follow("Find a call in the audit log", "Rotate")
        assert aws.attempt("health", xks.health_body()) == "AuthenticationFailed"
        aws = xks.KeyStore.from_file(Path("xks-new.json").read_text(), aws.key)
        assert aws.attempt("decrypt", encrypted) == "ok"
        guide.follow("Cut AWS off")
        assert aws.attempt("decrypt", encrypted) == "InvalidState"


def check_outages(cluster, store):
    def probe():
        return send("GET", f"http://127.0.0.1:{PROBE_PORT}/readyz").status

    def answer_to_stranger(node):
        response = xks.deliver(replace(node, secret="wrong").sign("health", xks.health_body()))
        return xks.outcome(response), response.body

    calls, leader = all_calls(store), cluster.leader()
    cluster.kill(leader)
    for node, at_node in zip(cluster.nodes, store.on_each_node(), strict=True):
        if node is not leader:
            at_node.wait_until_healthy()
            expect(at_node, calls, "ok")
    ok("the other nodes serve after the loss of the leader")

    cluster.restart(leader)
    wait_for("the first node", lambda: probe() == 200)
    for node in cluster.nodes[1:]:
        cluster.kill(node)
    expect(store, calls, "DependencyTimeout")
    wait_for("the probe to fail", lambda: probe() == 503)
    assert xks.deliver(store.sign("health", xks.health_body())).headers["Connection"] == "close"
    ok("without a quorum, all calls get DependencyTimeoutException, and the load balancer's check fails")

    sealed = store.on_each_node()[1]
    server = Server("sealed", f"conclave server --config {cluster.nodes[1].config}")
    server.wait_until(lambda: listens(sealed.port))
    expect(sealed, calls, "DependencyTimeout")
    assert answer_to_stranger(sealed) == answer_to_stranger(store)
    server.stop()
    cluster.restart(cluster.nodes[1])
    store.wait_until_healthy()
    expect(store, calls, "ok")
    ok("a stranger cannot tell a sealed node from a lost quorum; the calls work again with the quorum")


def check_throttling(cluster, store):
    calls, limited = all_calls(store), store.on_each_node()[2]
    cluster.restart(cluster.nodes[2], "[limits]\nrequests_per_second = 1\nburst = 5\n")
    limited.wait_until_healthy()
    for operation, body in calls.items():
        assert {limited.attempt(operation, body) for _ in range(20)} - {"ok"} == {"Throttling"}
    limited.wait_until_healthy()
    ok("calls above the rate limit get ThrottlingException")
