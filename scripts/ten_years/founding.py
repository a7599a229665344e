"""The first day: the cluster of docs/guides/start-a-cluster.md, two teams, and an application."""

from year.deployment.commands import agree

from ten_years.people import Person, Staff
from ten_years.repairs import prove_shares
from ten_years.service import AGENT_DIR, KEY, SCRAPER, SERVICE
from ten_years.site import FOUNDER, Site

FIELDS = """\
clients = { bob = ["key-administrator", "key-user"], carol = ["auditor"], dave = ["operator"] }
seal.type = "file"
[issuing_ca]
node_lifetime = "90d"
people = ["alice", "bob", "dave"]
tokens = ["first-operators", "machines", "replacements", "successors"]
"""
# May decrypt GRANTED_FILE, through a grant alone.
GRANTEE = "pay.cy"
GRANTED_FILE = "card.enc"
GRANTED_TEXT = "4111"


def found(site: Site) -> Staff:
    site.client().call(f"pki request {SCRAPER}")
    site.initialize(nodes=3)
    (site.folder / f"{SCRAPER}.key").rename(site.folder / f"pki/{SCRAPER}.key")
    staff = Staff(
        Person(site, FOUNDER, f"pki/{FOUNDER}", is_operator=True),
        Person(site, "dave", "pki/dave", is_operator=True),
        Person(site, "bob", "pki/bob", has_terminal=False),
        Person(site, "carol", "pki/carol", has_terminal=False),
    )
    site.client().call("backup journal set follow")
    prove_shares(site, site.client())
    _create_team(site, staff, "lab", ["eve", "fay"])
    ada, ben = _create_team(site, staff, "pay", ["ada", "ben"])
    ben.client.call(f"principal set-roles {ada.name} --role operator --role key-administrator")
    ada.client.call(f"key create --alias {KEY}")
    ada.client.call(f"key rotation enable {KEY}")

    agree(ada.client, ben.client, f"certificate token {SERVICE} --role key-user")
    _enrol(site, SERVICE, AGENT_DIR)
    service = site.client(f"{AGENT_DIR}/client")
    service.write("card", GRANTED_TEXT)
    service.call(f"encrypt {KEY} --in card --out {GRANTED_FILE}")

    grantee, fingerprint = _hire(site, staff, GRANTEE, is_operator=False)
    token = f"certificate token {GRANTEE} --role auditor --person {fingerprint}"
    agree(ada.client, ben.client, token, f"--fingerprint {fingerprint}")
    _enrol(site, GRANTEE, grantee.laptop)
    ada.client.call(f"grant create {KEY} --grantee {GRANTEE} --operation Decrypt")
    return staff


def _create_team(site: Site, staff: Staff, account: str, names: list[str]) -> list[Person]:
    hired = [_hire(site, staff, f"{account}.{name}", is_operator=True) for name in names]
    operators = " ".join(f"--operator {person.name}={fingerprint}" for person, fingerprint in hired)
    fingerprints = " ".join(f"--fingerprint {fingerprint}" for _, fingerprint in hired)
    agree(site.client(), staff.people["bob"].client, f"account create {account} {operators}", fingerprints)
    for person, _ in hired:
        _enrol(site, person.name, person.laptop)
    return [person for person, _ in hired]


def _hire(site: Site, staff: Staff, name: str, is_operator: bool) -> tuple[Person, str]:
    """Returns the person, and the fingerprint of their key."""
    person = staff.people[name] = Person(site, name, f"laptop-{name}/client", is_operator)
    return person, site.client().call(f"certificate enrol --new-key --dir {person.laptop}")["fingerprint"]


def _enrol(site: Site, name: str, folder: str) -> None:
    site.client().call(f"certificate enrol --in {name}.token --dir {folder}")
    (site.folder / f"{name}.token").unlink(missing_ok=True)
