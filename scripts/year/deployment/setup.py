"""Turns every feature on."""

import json
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from lib.harness import kmip
from lib.harness.client import Client, Json, policy
from lib.harness.issuer import ISSUER_FLAGS, Issuer
from lib.harness.waiting import wait_for, wait_for_value
from year.deployment import agent
from year.deployment.commands import insist
from year.deployment.domain import FOUNDING, PEOPLE, STORE, Domain
from year.deployment.network import Network

HOME_NODES = ["n1", "n2"]
STANDBY = "n3"
EU_NODES = dict.fromkeys(HOME_NODES, "frankfurt") | {STANDBY: "paris"}
US_NODES = dict.fromkeys(["u1", "u2", "u3"], "virginia")
# Enrols with a token, and so has only certificates of the issuing CA.
APP = "app"
ISSUER = "ci"
# The second account, whose people have its name as a prefix.
SHOP = "shop"
SHOP_ID = "111111111111"
SHOP_OPERATOR = f"{SHOP}.ada"
SHOP_PEOPLE = (SHOP_OPERATOR, f"{SHOP}.ben")
PINNED_REGIONS = ["frankfurt", "paris", "dublin"]
PIN_TAG = "data=eu"
RULE_NAME = "eu-only"
RULE = f'[residency.{RULE_NAME}]\nregions = {json.dumps(PINNED_REGIONS)}\ntag = {{ data = "eu" }}\n'
# The flags of each key of the first account, beside its alias. `orders` has a replica in the other domain.
KEYS = {
    "invoices": f"--tag {PIN_TAG}",
    "orders": "--multi-region",
    "ledger": f"--hsm {STORE}",
    "xks": "",
    "transit/app": "",
    "kubernetes": "",
    "kmip": "",
    "oaep": "--spec RSA_2048 --usage ENCRYPT_DECRYPT",
}
SHOP_KEY = "cards"
SHRED_TAG = "shred=yes"
DOOMED_PLAINTEXT = b"the data of a former customer"


@dataclass(frozen=True)
class DoomedKey:
    """A key that waits for its deletion, with the dates that the cluster has announced."""

    key_id: str
    ciphertext_file: str
    deletion_ms: int
    erased_by_ms: int


class Deployment:
    """The domain `eu` with 2+1 nodes and two accounts, the linked domain `us`, and an agent."""

    def __init__(self, stack: ExitStack, binary: Path, folder: Path, founding: Path) -> None:
        """`founding` is the output of founding.py, and is used up."""
        network = Network()
        (folder / "eu").mkdir()
        founding.rename(folder / "eu" / FOUNDING)
        self.eu = Domain(stack, binary, folder / "eu", network, EU_NODES)
        self.us = Domain(stack, binary, folder / "us", network, US_NODES)
        self.issuer = Issuer()
        self.eu.adopt(linked=self.us)
        self.us.initialize("zone", linked=self.eu)
        for domain in (self.eu, self.us):
            _require_journal(domain)
        self.link()
        self.eu.admin.call(f"hsm connect {STORE} --pin-file {self.eu.nodes[STANDBY].folder.name}/hsm/pin")
        self._give_shop_roles()
        for node in self.eu.nodes.values():
            wait_for(f"{node.name} to renew its certificate", (node.folder / "data/renewed-tls.pem").exists)
        self.eu.admit(APP, "key-user")
        self._add_issuer()
        self.eu.admin.write("rules/residency.toml", RULE)
        self.eu.admin.call("apply -f rules --yes")
        # The id of each key, by its alias.
        self.keys = {
            alias: create_key(self.eu.admin, f"--alias alias/{alias} {flags}") for alias, flags in KEYS.items()
        }
        self.keys[SHOP_KEY] = create_key(self.shop_operator, f"--alias {SHOP_KEY}")
        self.eu.admin.call(f"key replicate orders --to {self.us.name}")
        insist(self.us.admin, f"key describe {self.keys['orders']}")
        wait_until_enabled(self.us.admin, self.keys["orders"])
        self.eu.operator.call(f"access set --deletion-protection-except {SHRED_TAG}")
        self.doomed_keys = [self._doom_key(name) for name in ("revived", "erased")]
        self.agent = agent.Agent(stack, self.eu, self.keys)
        self._start_agent()

    @property
    def app(self) -> Client:
        return self.eu.application(APP)

    @property
    def shop_operator(self) -> Client:
        return self.eu.operator.as_principal(SHOP_OPERATOR)

    def link(self) -> None:
        self.eu.add_link(self.us)
        self.us.add_link(self.eu)
        self.settle()

    def settle(self) -> None:
        for domain in (self.eu, self.us):
            domain.settle()
        for domain in (self.eu, self.us):
            domain.wait_for_link()

    def open_safes(self) -> None:
        for domain in (self.eu, self.us):
            domain.safe.open()

    def close_safes(self) -> None:
        for domain in (self.eu, self.us):
            domain.safe.close()

    def renew_certificates(self) -> None:
        """What the clients' timers do. Only the application must succeed, because the others may be revoked."""
        for name in self.eu.enrolled:
            client = self.eu.application(name)
            (client.call if name == APP else client.attempt)("certificate renew --if-due")

    def trust(self, name: str, people: tuple[str, str] = PEOPLE) -> None:
        """Two people create a role that may use all keys of their account, for the workload with the same name."""
        self.eu.operator.as_principal(people[0]).call(f"role create {name} --policy use.json")
        self.eu.agree(people, f"role trust {name} --issuer {ISSUER} --subject {name}")

    def _doom_key(self, name: str) -> DoomedKey:
        admin = self.eu.admin
        key = create_key(admin, f"--tag {SHRED_TAG}")
        admin.write(name, DOOMED_PLAINTEXT)
        admin.call(f"encrypt {key} --in {name} --out {name}.enc")
        dates = admin.call(f"key schedule-deletion {key} --days 7")
        return DoomedKey(key, f"{name}.enc", dates["deletion_ms"], dates["erased_by_ms"])

    def _add_issuer(self) -> None:
        admin = self.eu.admin
        admin.write("jwks.json", self.issuer.key_set())
        # No workload reaches this limit, but its counts pass through every fault and disaster.
        limit = limit_uses("Counted", "Deny", 1_000_000)
        admin.write("use.json", policy({"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Decrypt"]}, limit))
        admin.call(f"issuer add {ISSUER} {ISSUER_FLAGS} --keys jwks.json --trusts two-person {self.eu.shares}")

    def _give_shop_roles(self) -> None:
        roles = "--role operator --role key-administrator --role auditor"
        self.eu.operator.as_principal(SHOP_PEOPLE[1]).call(f"principal set-roles {SHOP_OPERATOR} {roles}")

    def _start_agent(self) -> None:
        self.eu.admin.write("kmip.json", policy({"Effect": "Allow", "Action": kmip.ACTIONS}))
        self.eu.admin.call("role create kmip --policy kmip.json")
        client = self.eu.create_principal(agent.PRINCIPAL, "key-user")
        self.eu.admin.call(f"principal set-roles {agent.PRINCIPAL} --role key-user --role kmip")
        # The first renewal shortens the lifetime.
        client.call("certificate renew")
        self.agent.start()


def create_key(client: Client, flags: str = "") -> str:
    """Returns the id, once the journal has saved the key."""
    key_id: str = client.call(f"key create {flags}")["key_id"]
    wait_until_enabled(client, key_id)
    return key_id


def limit_uses(sid: str, effect: str, uses: int) -> Json:
    """A statement of a policy."""
    condition = {"NumericGreaterThanEquals": {"conclave:UsesInHour": uses}}
    return {"Sid": sid, "Effect": effect, "Action": ["kms:Encrypt", "kms:Decrypt"], "Condition": condition}


def wait_until_enabled(client: Client, key_id: str) -> None:
    wait_for_value(f"the state of {key_id}", lambda: client.call(f"key describe {key_id}")["state"], "Enabled")


def _require_journal(domain: Domain) -> None:
    """In this mode, a recovery with the journal may lose no ciphertext at all."""

    def is_saved() -> Json:
        return domain.operator.call("backup journal status")["all_saved"]

    domain.operator.call("backup journal set require")
    wait_for(f"the key journal of {domain.name}", is_saved)
