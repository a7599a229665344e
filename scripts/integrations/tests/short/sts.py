"""Workload identity with a self-made issuer: STS, boto3, gRPC and the command line."""

import json
import os
import time
from pathlib import Path
from urllib.parse import urlencode

import boto3
import grpc
from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import attempt, ok, refused, run, wait_for
from integrations.tests.support.web_identity import ROLES, Issuer, assume, error_of

from lib.harness.issuer import ISSUER_FLAGS, URL
from lib.harness.web import send

SUBJECT = "oidc/test/pod:a"
TRUST = "app --issuer test --subject pod:*"
UNAPPROVED = "approvals of k operators"


def main():
    cluster, issuer = Cluster("--sigv4 --nodes 1"), Issuer()
    register(cluster)
    check_tokens(cluster, issuer)
    check_causes(cluster, issuer)
    kms = check_boto3(cluster, issuer)
    session = check_command_line(cluster, issuer)
    check_restrictions(cluster, issuer, session)
    check_grpc(cluster)
    check_policies(cluster, kms)
    check_nested_claims(cluster, issuer)
    check_strangers(cluster, issuer)

    narrow = "app --issuer test --subject pod:a"
    run(f"conclave role trust {narrow} {cluster.share_flags}")
    removed = attempt(f"conclave role distrust {narrow}")
    assert removed.returncode == 0 and "still trusts pod:* of test" in removed.stderr, removed
    for wrong, cause in [
        (narrow, "still trusts pod:* of test"),
        (narrow.replace("test", "tset"), "no trust of an issuer named tset"),
        (narrow.replace("app", "apq"), "no role is named apq"),
    ]:
        assert "no such trust" in refused(f"conclave role distrust {wrong}", cause)
    assert conclave(f"role distrust {TRUST}")["overlapping_trusts"] == []
    assert "the trust was removed" in error_of(kms.list_keys)
    run(f"conclave role trust {TRUST} {cluster.share_flags}")
    for command in ["key list", "status", "audit list"]:
        refused(f"conclave {command}", "the trust was removed", session)
    ok("removing the trust stops the next call of each kind, and a new trust revives nothing")


def write_policy(file, *actions):
    statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
    Path(file).write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))


def register(cluster):
    write_policy("app.json", "kms:Encrypt", "kms:Decrypt", "kms:List*", "kms:Describe*", "conclave:*")
    run("conclave role create app --policy app.json")
    run("conclave key create --alias alias/a")
    for change in [f"issuer add test {ISSUER_FLAGS} --keys jwks.json", f"role trust {TRUST}"]:
        refused(f"conclave {change} --share-file {cluster.shares[0]}", UNAPPROVED)
        run(f"conclave {change} --save-change change.json")
        approve = "conclave operator approve --identity-change change.json --share-file"
        Path("approvals").write_text("".join(run(f"{approve} {share}") for share in cluster.shares[:3]))
        run(f"conclave {change} --approval approvals")
    assert [trust["subject"] for trust in conclave("role show app")["trusts"]] == ["pod:*"]
    ok("an issuer and a trust need k operators")


def check_tokens(cluster, issuer):
    for token in [issuer.token("none"), issuer.token("HS256"), issuer.token(aud="x"), issuer.token(iss="x"), "x.y.z"]:
        assert assume(cluster, token) == "400 InvalidIdentityToken", token
    assert assume(cluster, issuer.token(exp=1)) == "400 ExpiredTokenException"
    for more in ["&Policy=x", "&PolicyArns.member.1.arn=x", "&RoleArn=x", "&DurationSeconds=899", "&DurationSeconds=x"]:
        assert assume(cluster, issuer.token(), more) == "400 ValidationError", more
    assert assume(cluster, issuer.token(), RoleSessionName="<\0\ufffe") == "400 ValidationError"
    assert audit("--action AssumeRoleWithWebIdentity") == []
    assert assume(cluster, issuer.token(), DurationSeconds=3601) == "400 ValidationError"
    for algorithm in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384"]:
        assert assume(cluster, issuer.token(algorithm, sub="pod:<&>")) == "200 ok", algorithm
    ok("eight algorithms work; bad tokens and forms get the errors of STS, and no audit entry")


def check_causes(cluster, issuer):
    token = issuer.token()
    login = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": ROLES + "app", "RoleSessionName": "test"}
    form = urlencode(login | {"WebIdentityToken": token})
    form_type = "application/x-www-form-urlencoded"
    for method, query, body, media_type, cause in [
        ("GET", form, "", "text/plain", "in the URL"),
        ("POST", form, "", form_type, "in the URL"),
        ("POST", f"WebIdentityToken={token}", urlencode(login), form_type, "in the URL"),
        ("POST", "Policy=x", form, form_type, "in the URL"),
        ("POST", "", form, "application/json", "Content-Type"),
        ("POST", "", form.replace("WithWebIdentity", "WithSAML"), form_type, "Action must be"),
        ("POST", "", form.replace("RoleArn", "RoleARN"), form_type, "write exactly RoleArn"),
        ("POST", "", f"{form}&ProviderId=x", form_type, "ProviderId"),
        ("POST", "", f"{form}&Policy=x", form_type, "narrower role"),
        ("POST", "", f"{form}&{token}", form_type, "unknown"),
        ("POST", "", urlencode(login | {"WebIdentityToken": "opaque"}), form_type, "send an ID token"),
    ]:
        url = f"https://{cluster.nodes[0].sigv4}/{query and '?'}{query}"
        response = send(method, url, body.encode(), {"Content-Type": media_type}, cluster.ca)
        answer = response.body.decode()
        assert response.status == 400 and cause in answer and token not in answer, (cause, answer)

    assert assume(cluster, issuer.token(iss=f"{URL}/")) == "400 InvalidIdentityToken"
    wait_for("the cause in the node's log", lambda: "differs from an issuer's URL" in read_logs())
    ok("a refusal names what is wrong with the request, and the node's log what is wrong with the token")


def read_logs():
    files = [*Path().rglob("*.log"), *Path().glob("demo/*/log")]
    return "".join(file.read_text(errors="replace") for file in files)


def check_nested_claims(cluster, issuer):
    trust = "conclave role trust app --issuer test --subject ada --claim"
    saved = attempt(f"{trust} realm_access.roles=admin --max-duration 15m --save-change change.json")
    assert saved.returncode == 0 and "top-level" in saved.stderr and "SDKs" in saved.stderr, saved
    run(f"{trust} /realm_access/roles=admin {cluster.share_flags}")
    assert assume(cluster, issuer.token(sub="ada", realm_access={"roles": ["admin"]}, oid="6f1c")) == "200 ok"
    assert "6f1c" in json.dumps(audit("--principal oidc/test/ada"))
    assert assume(cluster, issuer.token(sub="ada", realm_access={"roles": ["staff"]})) == "403 AccessDenied"
    wait_for("the cause in the node's log", lambda: "requires /realm_access/roles=admin" in read_logs())
    run("conclave role distrust app --issuer test --subject ada --claim /realm_access/roles=admin")
    ok("a trust reaches a nested claim, and the command warns of likely mistakes before the approvals")


def check_boto3(cluster, issuer):
    def client(service, key=None, secret=None, token=None):
        return boto3.client(
            service,
            "local",
            verify=cluster.ca,
            endpoint_url=f"https://{cluster.nodes[0].sigv4}",
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            aws_session_token=token,
        )

    request = {"RoleArn": ROLES + "app", "RoleSessionName": "job", "WebIdentityToken": issuer.token()}
    credentials = client("sts").assume_role_with_web_identity(**request)["Credentials"]
    assert 3000 < credentials["Expiration"].timestamp() - time.time() < 3660
    key, secret, token = (credentials[name] for name in ["AccessKeyId", "SecretAccessKey", "SessionToken"])
    kms = client("kms", key, secret, token)
    ciphertext = kms.encrypt(KeyId="alias/a", Plaintext=b"x")["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"x"
    assert client("sts", key, secret, token).get_caller_identity()["Arn"].endswith(":assumed-role/app/job")
    for wrong in [(key, secret), (key, "wrong", token), ("CT0", secret, token), (key, secret, token[:-4])]:
        assert "UnrecognizedClientException" in error_of(client("kms", *wrong).list_keys)
    for cause in ["lacks its session token", f"the session is {key} of {SUBJECT}", "opens the session token"]:
        wait_for("the cause in the node's log", lambda cause=cause: cause in read_logs())
    entries = audit(f"--principal {key}")
    assert len(entries) == 4
    assert {entry["principal"] for entry in entries} == {SUBJECT}
    run("conclave audit export --out audit.log")
    logs = read_logs()
    assert not any(text in logs for text in [secret, token, request["WebIdentityToken"]])
    ok("boto3 needs all three parts of the credentials; the log names the subject, and has no secret")
    return kms


def check_command_line(cluster, issuer):
    env = {"CONCLAVE_ENDPOINTS": f"https://{cluster.nodes[0].sigv4}"}
    refused("conclave key list", "with a certificate, call the API listener", env)
    env |= {"CONCLAVE_CLIENT_CERT": None, "CONCLAVE_CLIENT_KEY": None, "CONCLAVE_SESSION_FILE": "session"}
    login = "conclave login --role app --out session"
    refused(f"{login} --domain-id {'0' * 32} --timeout 1", "claims to belong", env, issuer.token())
    refused(f"{login} --endpoints {os.environ['CONCLAVE_ENDPOINTS']}", "SigV4 listeners", env, issuer.token())
    Path("session").write_text("a ciphertext")
    refused(login, "holds no temporary credentials", env, issuer.token())
    Path("session").unlink()
    for _ in range(2):
        assert SUBJECT in run(login, env, issuer.token())
    assert Path("session").stat().st_mode & 0o077 == 0
    assert conclave("status", env)["has_quorum"]
    assert len(conclave(f"audit list --principal {SUBJECT} --action Encrypt", env)["entries"]) == 1
    run("conclave audit export --out log.jsonl", env)
    run("conclave encrypt alias/a --out ciphertext", env, "hello")
    assert run("conclave decrypt --in ciphertext", env) == "hello"
    for command in ["access-key create", "principal create p --role app", "operator seal"]:
        refused(f"conclave {command}", "Temporary credentials cannot", env)
    refused("conclave certificate renew", "needs the certificate of a principal", env)
    ok("the command line uses keys, and reads the status and the audit log, without a certificate")
    return env


def check_restrictions(cluster: Cluster, issuer: Issuer, env: dict[str, str | None]) -> None:
    def restricted(**claims: object) -> str:
        return issuer.token(**{f"https://aws.amazon.com/{name}": value for name, value in claims.items()})

    login = "conclave login --role app --out restricted"
    for token, cause in [(restricted(roles=[ROLES + "b"]), "does not list"), (restricted(session_duration=1), "900")]:
        assert assume(cluster, token) == "400 InvalidIdentityToken"
        refused(login, cause, env, token)
    token = restricted(roles=[ROLES + "app"], role_session_name="build-17")
    assert assume(cluster, token) == "400 ValidationError"
    assert assume(cluster, token, RoleSessionName=None) == "200 ok"
    assert assume(cluster, issuer.token(), RoleSessionName=None) == "400 ValidationError"
    assert json.loads(run(f"{login} --output json", env, token))["arn"].endswith("/app/build-17")
    refused(f"{login} --session-name other", "names the session 'build-17'", env, token)
    ok("the issuer's restrictions hold for STS and for the command line")


def check_grpc(cluster):
    session = json.loads(Path("session").read_text())
    tls = grpc.ssl_channel_credentials(Path(cluster.ca).read_bytes())
    with grpc.secure_channel(cluster.nodes[0].sigv4, tls) as channel:

        def call(method, secret):
            headers = [("authorization", f"Bearer {session['SessionToken']}.{secret}")] if secret is not None else []
            return channel.unary_unary(f"/conclave.v1.{method}").future(b"", metadata=headers).code().name

        allowed = ["Kms/ListKeys", "Cluster/Status", "Audit/Head", "Drills/ListDrills"]
        for method in [
            *allowed,
            "Cluster/GetStartKeys",
            "Cluster/Unseal",
            "Audit/Archive",
            "Drills/AbortDrill",
            "Aws/Call",
        ]:
            assert call(method, session["SecretAccessKey"]) == ("OK" if method in allowed else "PERMISSION_DENIED"), (
                method
            )
            assert {call(method, secret) for secret in [None, "", "wrong"]} == {"UNAUTHENTICATED"}, method
    ok("a plain gRPC client works too, and each call of a connection needs the secret")


def check_policies(cluster, kms):
    assert "AccessDeniedException" in error_of(kms.generate_random, NumberOfBytes=1)
    [denial] = audit(f"--principal {SUBJECT} --action GenerateRandom")
    assert SUBJECT in run(f"conclave policy explain {denial['request_id']}")
    Path("files").mkdir()
    write_policy("files/app.json", "kms:GenerateRandom")
    Path("files/roles.toml").write_text('[roles.app]\npolicies = ["app.json"]\n')
    report = refused("conclave policy replay -f files", f"newly DENIED: {SUBJECT} kms:Encrypt")
    assert f"newly allowed: {SUBJECT} kms:GenerateRandom" in report
    refused("conclave apply -f files --yes --allow-breaking", "the role has trusts")
    attach = "conclave role attach-policy app --policy files/app.json --name more"
    refused(attach, UNAPPROVED)
    run(f"{attach} {cluster.share_flags}")
    assert len(kms.generate_random(NumberOfBytes=1)["Plaintext"]) == 1
    run(f"conclave role detach-policy app more {cluster.share_flags}")
    assert "AccessDeniedException" in error_of(kms.generate_random, NumberOfBytes=1)
    ok("explain and replay know subjects, and the policies of a trusted role need k operators")


def check_strangers(cluster, issuer):
    answers = [assume(cluster, issuer.token(sub=f"stranger-{number}")) for number in range(25)]
    assert set(answers) == {"403 AccessDenied", "400 Throttling"}, answers
    entries = audit("--action AssumeRoleWithWebIdentity")
    assert sum("/stranger-" in entry["principal"] for entry in entries) == answers.count("403 AccessDenied")
    assert assume(cluster, issuer.token()) == "200 ok"
    ok("untrusted subjects share one limit on audit entries, and do not hold up a trusted subject")
