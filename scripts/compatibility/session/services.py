"""Steps for workload identity, the issuing CA, managed keys, the answers for auditors and accounts, on one node."""

from contextlib import ExitStack
from pathlib import Path

from compatibility.session import accounts, stored_keys
from compatibility.session.access import ALLOW_ACCOUNT, ALLOW_ENCRYPT
from compatibility.session.recorder import Recorder
from lib.harness.client import policy, share_flags
from lib.harness.dev import start_dev
from lib.harness.issuer import ISSUER_FLAGS, SUBJECT, Issuer
from lib.harness.serving import start_serving

SHARES = share_flags("dev/operator-shares", digits=2)
TRUST = f"app --issuer test --subject {SUBJECT} --claim team=a"


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:
        client, _ = start_dev(stack, session.client.binary, folder, "--nodes 1 --sigv4 --home local", "")
        session = session.using(client)
        client.write("message", "hello")
        client.call("key create --alias main --description text --tag team=a")
        session.run_scenes([workload_identity, issuing_ca, managed_keys, residency, answers, console])
        session.run_scenes(
            [second_person, accounts.life_cycle, stored_keys.life_cycle, stored_keys.import_from_server, removals]
        )


def workload_identity(session: Recorder) -> None:
    client = session.client
    issuer = Issuer("second")
    client.write("first.json", Issuer().key_set())
    client.write("second.json", issuer.key_set())
    client.write("token", issuer.token())
    client.write("use.json", policy(ALLOW_ENCRYPT))
    client.call("role create app --policy use.json")
    session.step("issuer add", f"test {ISSUER_FLAGS} --keys first.json {SHARES}")
    session.step("issuer set-keys", f"test --keys second.json {SHARES}")
    session.step("role trust", f"{TRUST} --save-change change.json", "saved change")
    session.step("role trust", f"{TRUST} --max-duration 2h {SHARES}")
    client.call(f"role trust app --issuer test --subject pod:* {SHARES}")
    session.step("role show", "app", "with trusts")
    session.step("issuer list")

    workload = client.without_certificate().with_env(CONCLAVE_ENDPOINTS=client.env["CONCLAVE_SIGV4_ENDPOINTS"])
    session.using(workload).step("login", "--role app --token-file token --out session")
    workload.with_env(CONCLAVE_SESSION_FILE="session").call("encrypt main --in message")


def issuing_ca(session: Recorder) -> None:
    client = session.client
    session.step("pki reissue-ca", "--dir dev/pki --out reissued.pem")
    session.step("certificate ca request", "--out issuing-ca.csr")
    session.step("pki sign-ca", "--dir dev/pki --request issuing-ca.csr --out issuing-ca.pem")
    session.step("certificate ca enable", f"--in issuing-ca.pem --client-lifetime 1d {SHARES}")
    session.step("certificate token", "shop --role key-user --out shop.token")
    client.call("certificate token spare --role key-user --out spare.token")
    session.step("certificate enrol", "--in shop.token --dir shop")
    shop = client.with_env(CONCLAVE_CLIENT_CERT="shop/client.pem", CONCLAVE_CLIENT_KEY="shop/client.key")
    session.using(shop).step("certificate renew", "--if-due", "not due")
    session.using(shop).step("certificate renew")
    shop.call("access-key create")
    session.step("certificate revoke", "--file shop/client.pem --reason text")
    session.step("certificate list", "--all")
    session.step("certificate ca status")


def managed_keys(session: Recorder) -> None:
    session.step("service register", "s3 --principal key-user")
    session.as_principal("key-user").client.call("encrypt alias/aws/s3 --in message")
    session.step("service list")


def residency(session: Recorder) -> None:
    rule = '[keys.pinned]\n[residency.home]\nregions = ["local"]\ntag = { data = "home" }\nkeys = ["pinned"]\n'
    session.client.write("rules/all.toml", rule)
    session.step("apply", "-f rules --yes", "residency")
    session.step("key describe", "pinned", "pinned")
    session.step("residency report")
    session.step("residency report", "pinned --html pinned.html", "key")


def answers(session: Recorder) -> None:
    client = session.client
    condition = {"StringNotEquals": {"kms:EncryptionContext:table": "loans"}}
    denial = {"Sid": "Table", "Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Condition": condition}
    client.write("key-policy.json", policy(ALLOW_ACCOUNT, denial))
    client.call("key policy put main --in key-policy.json")
    client.call("grant create main --grantee auditor --operation Encrypt")
    client.call("encrypt main --in message")
    session.step("key inventory")
    session.step("key who-can", "main")
    session.step("policy history", "main")
    session.step("policy history", "--role app", "role")
    session.step("audit usage", "main")
    session.step("audit unused", "--since 1ms")
    session.step("audit unusual", "--metrics-file unusual.prom")
    session.step("report", "--out report.html")


def console(session: Recorder) -> None:
    with ExitStack() as stack:
        session.record("console", start_serving(stack, session.client, "console", "console"))


def second_person(session: Recorder) -> None:
    enable = f"--in issuing-ca.pem --client-lifetime 1d --enrolment two-person {SHARES}"
    session.step("certificate ca enable", enable, "two-person")
    session.step("certificate ca status", "", "two-person")
    colleague = session.as_principal("operator")
    token = "shop --replace --out replacement.token"
    session.client.attempt(f"certificate token {token}")
    request_id = colleague.step("approval list", "", "enrolment")["requests"][0]["id"]
    colleague.step("approval approve", f"{request_id} --yes", "enrolment")
    session.step("certificate token", token, "replacement")
    session.step("certificate list", "--all", "two-person")
    session.step("certificate enrol", "--in replacement.token --dir replaced", "replacement")
    session.step("principal list", "", "enrolled")


def removals(session: Recorder) -> None:
    session.step("service remove", "s3")
    session.step("role distrust", TRUST)
    ca = session.client.env["CONCLAVE_CA_CERT"]
    session.step("issuer set-keys", f"test --keys-url https://127.0.0.1:1/keys --keys-ca {ca} {SHARES}", "followed")
    session.step("issuer list", "", "followed")
    session.step("issuer unfollow", "test")
    session.step("issuer end-sessions", "test")
    session.step("issuer remove", "test")
    session.step("certificate ca retire", "--yes")
