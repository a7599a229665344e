"""Follows the start guide on one machine, deletes the shares and the CA's key, and then does a team's daily work."""

import json
import os
import re
import shlex
import shutil
from pathlib import Path

import boto3
from integrations.harness.cluster import conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import Server, attempt, ok, refused, run, wait_for
from integrations.tests.support.web_identity import error_of

from lib.harness import hsm, tools

HOSTS = {"n1": "127.0.0.11", "n2": "127.0.0.12", "n3": "127.0.0.13"}
SIGV4 = f"https://{HOSTS['n2']}:7443"
SUBJECT = "system:serviceaccount:pay:web"
# A folder stands in for each machine. The lane starts the nodes in place of systemd.
MACHINES = """
sudo() { :; }; scp() { :; }
ssh() { [ "$3" != conclave ] || SOFTHSM2_CONF=${1%%.*}/softhsm2.conf "${@:3}" --dir ${1%%.*}/etc --user $(id -u); }
"""
PLATFORM = {
    name: {"CONCLAVE_CLIENT_CERT": f"pki/{name}.pem", "CONCLAVE_CLIENT_KEY": f"pki/{name}.key"}
    for name in ("alice", "bob", "dave")
}


def start_cluster(issuer, node_lifetime):
    """`issuer` has the fields for its URL, audience and keys. Returns the servers."""
    guide = Guide("docs/guides/start-a-cluster.md")
    for name, host in HOSTS.items():
        guide.replace(f'"{name}.example.test"', f'"{host}"')
    guide.replace("/srv/shared/backups", f"{Path.cwd()}/{{node}}/backups")
    guide.replace("audit = {", "# audit = {")
    guide.replace("/usr/lib/softhsm/libsofthsm2.so", str(tools.softhsm_module()))
    guide.replace('"{node}", pin_file = "pin"', f'"{hsm.LABEL}", pin_file = "../hsm/pin"')
    guide.replace('node_lifetime = "90d"', f'node_lifetime = "{node_lifetime}"')
    guide.replace(
        "[seal]",
        f"""settings = {{ data_dir = "../data", cache_dir = "../cache", start_code_file = "../run/start-code" }}
[issuers.prod]
{issuer}
trusts = "two-person"
subject_prefix = "system:serviceaccount:{{account}}:"
[seal]""",
    )
    for name in HOSTS:
        hsm.create_token(Path(name).resolve())
    guide.follow("2. Describe the cluster")
    by_hand = Guide("docs/guides/start-by-hand.md")
    by_hand.shell(MACHINES)
    by_hand.follow("1. Prepare the machines", "3. Describe the cluster", "4. Install the nodes")
    servers = start_nodes()
    codes = [Path(name, "run/start-code") for name in HOSTS]
    wait_for("the start codes", lambda: all(code.exists() for code in codes))
    Path("start-codes").write_text("".join(code.read_text() for code in codes))
    by_hand.follow("5. Initialize the cluster", "6. Encrypt")
    for file in Path("setup").glob("*.env"):
        os.environ.update(shlex.split(line)[1].split("=", 1) for line in file.read_text().splitlines())
    shutil.rmtree("shares")
    Path("pki/ca.key").unlink()
    ok("the shares and the CA's key are deleted")
    return servers


def start_nodes():
    return [
        Server(name, f"conclave server --config {name}/etc/conclave.toml", hsm.configure(Path(name).resolve()))
        for name in HOSTS
    ]


def restart_nodes(servers):
    for server in servers:
        server.stop()
    start_nodes()
    wait_for("open nodes", lambda: attempt("conclave status --output json").stdout.count('"state":"open"') == 3, 0.5)


def at(folder):
    return {"CONCLAVE_CLIENT_CERT": f"{folder}/client.pem", "CONCLAVE_CLIENT_KEY": f"{folder}/client.key"}


def together(first, second, line, *fingerprints):
    """Three commands of two people. Returns what the second has read."""
    denial = refused(f"conclave {line}", "approval approve", first)
    flags = "".join(f" --fingerprint {it}" for it in fingerprints)
    shown = run(f"conclave {re.search('approval approve [0-9a-f]{32}', denial)[0]} --yes{flags}", second)
    run(f"conclave {line}", first)
    return shown


def new_key(folder):
    return conclave(f"certificate enrol --new-key --dir {folder}")["fingerprint"]


def describe_pod(*actions, subject=SUBJECT):
    Path("access").mkdir(exist_ok=True)
    statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
    Path("access/use.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    trust = f'{{ issuer = "prod", subject = "{subject}" }}'
    Path("access/web.toml").write_text(
        f'keys.cards = {{}}\nroles.web = {{ policies = ["use.json"], trusts = [{trust}] }}'
    )


def start_pod(variables):
    """A client that knows only the variables of a pod."""
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        os.environ.pop(name, None)
    os.environ.update(variables)
    return boto3.Session().client("kms")


def start_team():
    ada, ben = new_key("ada"), new_key("ben")
    create = f"account create pay --keys-max 1 --operator pay.ada={ada} --operator pay.ben={ben}"
    together(PLATFORM["alice"], PLATFORM["bob"], create, ada, ben)
    for name in ("ada", "ben"):
        run(f"conclave certificate enrol --in pay.{name}.token --dir {name}")
    run("conclave principal set-roles pay.ada --role operator --role key-administrator", at("ben"))
    ok("a new team arrives")


def onboard_pod(token):
    describe_pod("kms:Encrypt", subject="system:serviceaccount:shop:web")
    refused("conclave apply -f access --yes", "k operators", at("ada"))
    describe_pod("kms:Encrypt")
    shown = together(at("ada"), at("ben"), "apply -f access --yes")
    assert SUBJECT in shown and "kms:Encrypt" in shown, shown
    assert conclave("apply -f access --yes", at("ada"))["changes"] == []
    Path("token").write_text(token)
    pod = start_pod(
        {
            "AWS_ROLE_ARN": f"arn:aws:iam::{conclave('whoami', at('ada'))['account']}:role/web",
            "AWS_WEB_IDENTITY_TOKEN_FILE": "token",
            "AWS_ENDPOINT_URL_STS": SIGV4,
            "AWS_ENDPOINT_URL_KMS": SIGV4,
            "AWS_CA_BUNDLE": "pki/ca.pem",
            "AWS_DEFAULT_REGION": "eu",
        }
    )
    card = pod.encrypt(KeyId="alias/cards", Plaintext=b"4111")["CiphertextBlob"]
    Path("card.enc").write_bytes(card)
    ok("a pod gets its key, its role and its trust with three commands of two people")

    describe_pod("kms:Encrypt", "kms:Decrypt")
    refused("conclave apply -f access --yes", "Nothing was changed", at("ada"))
    assert "AccessDenied" in error_of(pod.decrypt, CiphertextBlob=card)
    together(at("ada"), at("ben"), "apply -f access --yes")
    assert pod.decrypt(CiphertextBlob=card)["Plaintext"] == b"4111"
    ok("the team changes the pod's role")
    return lambda: pod.decrypt(CiphertextBlob=card)["Plaintext"]


def decrypts(machine):
    return attempt("conclave decrypt --in card.enc", at(machine)).stdout == "4111"


def onboard_service():
    together(at("ada"), at("ben"), "certificate token pay.api --role key-user --machines 3")
    enrol = "certificate enrol --in pay.api.token --dir"
    serials = [conclave(f"{enrol} {machine}")["serial"] for machine in ("m1", "m2", "m3", "m1")]
    assert serials[3] == serials[0]
    refused(f"conclave {enrol} m4", "all its machines")
    run("conclave certificate renew", at("m2"))
    assert decrypts("m2")
    run(f"conclave certificate revoke {serials[1]}", at("ben"))
    assert [decrypts(machine) for machine in ("m1", "m2", "m3")] == [True, False, True]
    ok("one token enrols three machines, and one person revokes one of them")


def list_problems(person):
    return {it["code"] for it in json.loads(attempt("conclave doctor --output json", person).stdout)["problems"]}


def replace_lead():
    run("conclave principal remove pay.ada", at("ben"))
    refused("conclave key list", "pay.ada", at("ada"))
    assert list_problems(at("ben")) == {"second-person-missing", "quota-nearly-used"}
    cy = new_key("cy")
    token = f"certificate token pay.cy --role operator --role auditor --person {cy} --successor"
    assert "pay.ada: DeletePrincipal by pay.ben, THE REQUESTER" in together(at("ben"), PLATFORM["dave"], token, cy)
    run("conclave certificate enrol --in pay.cy.token --dir cy")
    together(at("cy"), at("ben"), "certificate token pay.api --machines 1 --out further.token")
    run("conclave certificate enrol --in further.token --dir m4")
    assert decrypts("m4") and decrypts("m1")
    assert conclave("report", at("cy"))["attention"][0]["kind"] == "successor"
    ok("the lead loses her laptop, and her successor adds a machine; the report shows the successor first")


def do_daily_work(token):
    """`token` is that of SUBJECT. Returns a call of the pod."""
    start_team()
    pod_decrypts = onboard_pod(token)
    onboard_service()
    replace_lead()
    assert "quota-nearly-used" in list_problems(PLATFORM["alice"])
    run("conclave account suspend pay --yes")
    assert "suspended" in error_of(pod_decrypts) and not decrypts("m1")
    run("conclave account resume pay")
    assert pod_decrypts() == b"4111" and decrypts("m1") and not decrypts("m2")
    ok("the platform suspends the team, and resumes it")
    return pod_decrypts
