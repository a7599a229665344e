"""A cluster that was set up 330 days ago, and then forgotten. Only its past runs under libfaketime.

| client | certificate today |
|---|---|
| alice, dave, carol | valid for another year |
| bob, pay.cy | people whose certificates have expired |
| pay.ada, pay.ben | renewed; the replaced ones expired ten days ago |
| pay.batch | renewed today; the replaced one is still valid |
| pay.web, and both people of shop | 19 days left |
| pay.legacy, and both people of lab | expired ten months ago |
| prometheus | approved by the share holders, without rights |
"""

import json
import os
import time
from pathlib import Path

from integrations.harness.cluster import conclave
from integrations.harness.processes import Server, attempt, run, wait_for
from integrations.tests.support.without_safe import at, new_key, together

from lib.harness.clock import Clock

AGE_DAYS = 330
SHARES = " ".join(f"--share-file shares/operator-share-{number}" for number in (1, 2, 3))
CONFIG = """
data_dir = "data"
cache_dir = "cache"
start_code_file = "start-code"
api.listen = "127.0.0.1:7400"
peer.listen = "127.0.0.1:7401"
tls = { ca = "../pki/ca.pem", cert = "n1.pem", key = "n1.key" }
"""


def staff(name):
    """The variables to act as somebody of the first account."""
    return {"CONCLAVE_CLIENT_CERT": f"pki/{name}.pem", "CONCLAVE_CLIENT_KEY": f"pki/{name}.key"}


def start():
    """The lane then acts as alice, who is only an operator, as in the start guide."""
    past = Clock.starting_at(int(time.time()) - AGE_DAYS * 86_400).env | {"NO_FAKE_STAT": "1"}
    os.environ.update(past)
    node = initialize()
    enrol_teams()
    node.stop()
    for name in past:
        del os.environ[name]

    start_node()
    run(f"conclave operator unseal --all {SHARES}")
    wait_until_open()
    for share in Path("shares").glob("operator-share-*"):
        run(f"conclave operator prove --share-file {share}")
    run("conclave backup create --to backups")
    run("conclave certificate renew", at("pay.batch"))
    run("conclave pki request prometheus --dir new")
    run(f"conclave pki issue client prometheus --dir pki --request new/prometheus.csr --out new {SHARES}")


def start_node():
    node = Server("n1", "conclave server --config n1/conclave.toml")
    node.wait_until(lambda: "serving" in node.output())
    return node


def wait_until_open():
    wait_for("an open node", lambda: attempt("conclave whoami").returncode == 0)


def initialize():
    run("conclave pki init --cluster example --dir pki")
    run("conclave pki issue node n1 --dir pki --host 127.0.0.1 --out n1 --days 700")
    for name, days in [("alice", 700), ("dave", 700), ("carol", 700), ("bob", 100)]:
        run(f"conclave pki issue client {name} --dir pki --days {days}")
    Path("n1/conclave.toml").write_text(CONFIG)
    os.environ.update(
        staff("alice"),
        CONCLAVE_CA_CERT="pki/ca.pem",
        CONCLAVE_ENDPOINTS="https://127.0.0.1:7400",
        CONCLAVE_START_CODES="n1/start-code",
    )
    node = start_node()
    run("conclave operator init --domain-name eu --shares-out shares --member n1=127.0.0.1:7401")
    os.environ["CONCLAVE_DOMAIN_ID"] = Path("shares/domain-id").read_text().strip()
    wait_until_open()
    for name, role in [("dave", "operator"), ("carol", "auditor"), ("bob", "key-administrator")]:
        run(f"conclave principal create {name} --role {role}")
        run("conclave whoami", staff(name))
    run("conclave certificate ca request")
    run("conclave pki sign-ca --request issuing-ca.csr --dir pki")
    return node


def enrol_teams():
    people = "--person alice --person dave --person bob"
    set_lifetime(AGE_DAYS - 10, f"--enrolment two-person {people} --tokens first-operators,replacements,successors")
    create_team("pay")
    run("conclave principal set-roles pay.ada --role operator --role key-administrator --role auditor", at("pay.ben"))
    key = conclave("key create --alias cards", at("pay.ada"))["arn"]
    statement = {"Effect": "Allow", "Action": ["kms:Encrypt"], "Resource": [key]}
    Path("service-keys.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    for role in ("pay.legacy", "pay.draft"):
        run(f"conclave role create {role} --policy service-keys.json", at("pay.ada"))

    set_lifetime(30)
    create_team("lab")
    enrol("pay.legacy", "pay.legacy")
    enrol("pay.cy", "key-administrator", new_key("pay.cy"))

    set_lifetime(AGE_DAYS + 19)
    create_team("shop")
    enrol("pay.web", "key-user")

    set_lifetime(398)
    enrol("pay.batch", "key-user")
    for name in ("pay.ada", "pay.ben"):
        run("conclave certificate renew", at(name))


def set_lifetime(days, terms=""):
    run(f"conclave certificate ca enable --in issuing-ca.pem --client-lifetime {days}d {terms} {SHARES}")


def create_team(team):
    keys = {name: new_key(name) for name in (f"{team}.ada", f"{team}.ben")}
    operators = " ".join(f"--operator {name}={key}" for name, key in keys.items())
    together(staff("alice"), staff("dave"), f"account create {team} {operators}", *keys.values())
    for name in keys:
        run(f"conclave certificate enrol --in {name}.token --dir {name}")


def enrol(name, role, *fingerprints):
    """A person has a fingerprint, and a service has none."""
    person = "".join(f" --person {it}" for it in fingerprints)
    together(at("pay.ada"), at("pay.ben"), f"certificate token {name} --role {role}{person}", *fingerprints)
    run(f"conclave certificate enrol --in {name}.token --dir {name}")
    run("conclave whoami", at(name))
