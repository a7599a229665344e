"""Steps for marked people and for what they approve. Marks are permanent, so these steps have a node of their own."""

from contextlib import ExitStack
from pathlib import Path

from compatibility.approvals import approve_request, open_request
from compatibility.session import repositories
from compatibility.session.operations import SHARES
from compatibility.session.recorder import Recorder
from lib.harness.dev import start_dev
from lib.harness.issuer import ISSUER_FLAGS, SUBJECT, Issuer

# The second person.
COLLEAGUE = "operator"


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:
        sections = repositories.format_sections(folder)
        client, _ = start_dev(stack, session.client.binary, folder, "--nodes 1", sections)
        session.using(client).run_scenes([terms, tokens, team, trusts, expiring_access_keys, *repositories.SCENES])


def terms(session: Recorder) -> None:
    client = session.client
    client.call("certificate ca request --out issuing-ca.csr")
    client.call("pki sign-ca --dir dev/pki --request issuing-ca.csr --out issuing-ca.pem")
    people = f"--enrolment two-person --person dev --person {COLLEAGUE} --tokens first-operators,machines,successors"
    session.step("certificate ca enable", f"--in issuing-ca.pem --client-lifetime 1d {people} {SHARES}", "people")
    session.step("certificate ca status", "", "people")
    session.step("principal mark", f"auditor {SHARES}", "given")


def tokens(session: Recorder) -> None:
    client, colleague = session.client, session.as_principal(COLLEAGUE)
    fingerprint = session.step("certificate enrol", "--new-key --dir cy", "new key")["fingerprint"]
    person = f"cy --role auditor --person {fingerprint} --out cy.token"
    request_id = open_request(client, f"certificate token {person}")
    colleague.step("approval show", request_id, "person")
    colleague.step("approval approve", f"{request_id} --fingerprint {fingerprint} --yes", "person")
    session.step("certificate token", person, "person")
    session.step("certificate enrol", "--in cy.token --dir cy", "person")

    machines = "web --role key-user --machines 2 --out web.token"
    approve_request(client, colleague.client, f"certificate token {machines}")
    session.step("certificate token", machines, "machines")
    session.step("certificate enrol", "--in web.token --dir web-1", "machine")
    session.step("principal list", "", "people")


def team(session: Recorder) -> None:
    client = session.client
    ada, ben = (client.call(f"certificate enrol --new-key --dir {name}")["fingerprint"] for name in ("ada", "ben"))
    account = f"pay --operator pay.ada={ada} --operator pay.ben={ben}"
    approve_request(client, client.as_principal(COLLEAGUE), f"account create {account}", ada, ben)
    session.step("account create", account, "first operators")


def trusts(session: Recorder) -> None:
    client, colleague = session.client, session.as_principal(COLLEAGUE)
    client.write("jwks.json", Issuer().key_set())
    limits = "--trusts two-person --subject-prefix pod: --trust-account 000000000000"
    session.step("issuer add", f"pods {ISSUER_FLAGS} --keys jwks.json {limits} {SHARES}", "terms")
    session.step("issuer list", "", "terms")
    client.write("pods/web.toml", f'[roles.web]\ntrusts = [{{ issuer = "pods", subject = "{SUBJECT}" }}]\n')
    request_id = open_request(client, "apply -f pods --yes")
    colleague.step("approval approve", f"{request_id} --yes", "plan")
    session.step("apply", "-f pods --yes", "trusts")


def expiring_access_keys(session: Recorder) -> None:
    session.step("access set", "--access-key-days 30", "expiring access keys")
    session.step("access-key create", "", "expiring")
    session.step("access-key list", "--all", "expiring")
