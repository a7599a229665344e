"""Rights that the scenario gives, revokes and then keeps trying."""

import itertools
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random

from lib.harness.client import Client
from year.clients import command_line
from year.clients.catalog import USER, connect, create_access_key
from year.clients.load import wait_for_verdict
from year.clients.protocol import Answer, ask
from year.clients.web import FIRST_ACCOUNT, Aws, Workload
from year.deployment.commands import agree
from year.deployment.domain import ENROLLED, PEOPLE
from year.deployment.setup import ISSUER, SHOP, SHOP_ID, SHOP_KEY, SHOP_PEOPLE, Deployment, create_key
from year.history import Call, History, Operation, Revocation, Verdict

MESSAGE = "message"
SUSPEND_PRINCIPAL = "SuspendPrincipal"

# The lost changes that a recovery lists.
Changes = Sequence[Mapping[str, str]]


@dataclass(frozen=True)
class Right:
    name: str
    # Tries the right at the node of this name.
    use: Callable[[str], object]
    # The command line that ends the right, its audit action, and a text that only entries about the right have.
    revocation: str
    action: str
    marker: str
    is_of_shop: bool = False

    def find_revocations(self, changes: Changes) -> Changes:
        return [it for it in changes if it["action"] == self.action and self.marker in it["details"]]


class Rights:
    def __init__(self, deployment: Deployment, history: History, seed: int) -> None:
        self._deployment = deployment
        self._eu = deployment.eu
        self._history = history
        self._random = Random(f"{seed}/probes")
        self._numbers = itertools.count(1)
        self._revoked: list[Right] = []
        self._eu.admin.write(MESSAGE, "hello")
        self.kinds: dict[str, Callable[[str], Right]] = {
            "certificate": self._give_certificate,
            "principal": self._give_principal,
            "suspension": self._give_until_suspension,
            "role": self._give_role,
            "grant": self._give_grant,
            "access-key": self._give_access_key,
            "trust": self._give_trust,
            "key": self._give_key,
            "team-role": self._give_team_role,
            "team-trust": partial(self._give_trust, is_of_shop=True),
            "account": self._give_account,
        }

    def new_name(self, kind: str) -> str:
        """No name is a part of another."""
        return f"{kind}-{next(self._numbers):03}"

    def give(self, kind: str) -> Right:
        return self.prove(self.kinds[kind](self.new_name(kind)))

    def prove(self, right: Right, node: str | None = None) -> Right:
        """Waits until the right works."""
        wait_for_verdict(f"{right.name} to work", lambda: self.probe(right, node or self._eu.serving[0]), Verdict.OK)
        return right

    def revoke(self, right: Right) -> None:
        (self._deployment.shop_operator if right.is_of_shop else self._eu.admin).call(right.revocation)
        self.record_revocation(right)

    def record_revocation(self, right: Right) -> None:
        """Also tries the right at once, at each serving node."""
        self._history.add(Revocation(right.name, right.action, right.marker))
        self._revoked.append(right)
        for node in self._eu.serving:
            self._wait_for_answer(right, node)

    def remove_suspended_principals(self) -> None:
        for right in (it for it in self._revoked if it.action == SUSPEND_PRINCIPAL):
            self._eu.admin.call(f"principal remove {right.name}")

    def find_undone_revocations(self, changes: Changes) -> list[str]:
        return [f"the revocation of {it.name} is undone" for it in self._revoked if it.find_revocations(changes)]

    def repeat_revocations(self, changes: Changes) -> int:
        """Repeats what the list of lost changes has, and nothing else. Returns the count."""
        count = 0
        for right in self._revoked:
            if listed := right.find_revocations(changes):
                operator = self._deployment.shop_operator if right.is_of_shop else self._eu.operator
                operator.call(listed[0].get("command", right.revocation).removeprefix("conclave "))
                count += 1
        return count

    def probe(self, right: Right, node: str) -> Answer:
        began = time.time()
        answer = ask(lambda: right.use(node))
        detail = "" if answer.verdict == Verdict.OK else answer.value
        self._history.add(Call(Operation.PROBE, right.name, answer.verdict, began, time.time(), detail, node))
        return answer

    def probe_any(self) -> None:
        """Tries a revoked right at any node, even one that is cut off."""
        if self._revoked:
            self.probe(self._random.choice(self._revoked), self._random.choice(list(self._eu.nodes)))

    def probe_all(self) -> None:
        for right, node in zip(self._revoked, itertools.cycle(self._eu.serving)):
            self._wait_for_answer(right, node)

    def running(self, principal: str, line: str) -> Callable[[str], object]:
        """A use of a right that runs one command."""

        def client_at(node: str) -> Client:
            return self._eu.application(principal).at(self._eu.nodes[node].api)

        return lambda node: command_line.run(client_at(node), line)

    def _wait_for_answer(self, right: Right, node: str) -> None:
        subject = f"an answer of {node} for {right.name}"
        wait_for_verdict(subject, lambda: self.probe(right, node), Verdict.OK, Verdict.REFUSED)

    def _encrypting(self, principal: str, key: str = "") -> Callable[[str], object]:
        return self.running(principal, f"encrypt {key or self._deployment.keys['invoices']} --in {MESSAGE}")

    def _give_certificate(self, name: str) -> Right:
        file = self._eu.create_principal(name, "key-user").env["CONCLAVE_CLIENT_CERT"]
        return Right(name, self._encrypting(name), f"certificate revoke --file {file}", "RevokeCertificate", name)

    def _give_principal(self, name: str) -> Right:
        self._eu.create_principal(name, "key-user")
        return Right(name, self._encrypting(name), f"principal remove {name}", "DeletePrincipal", name)

    def _give_until_suspension(self, name: str) -> Right:
        self._eu.create_principal(name, "key-user")
        return Right(name, self._encrypting(name), f"principal suspend {name}", SUSPEND_PRINCIPAL, name)

    def _give_role(self, name: str) -> Right:
        self._eu.create_principal(name, "key-user")
        return Right(name, self._encrypting(name), f"principal set-roles {name} --none", "SetPrincipalRoles", name)

    def _give_team_role(self, name: str) -> Right:
        name = f"{SHOP}.{name}"
        self._eu.create_principal(name, "key-user", SHOP_PEOPLE)
        use = self._encrypting(name, self._deployment.keys[SHOP_KEY])
        return Right(name, use, f"principal set-roles {name} --none", "SetPrincipalRoles", name, is_of_shop=True)

    def _give_grant(self, name: str) -> Right:
        key = self._deployment.keys["invoices"]
        self._eu.create_principal(name, "key-importer")
        grant = self._eu.admin.call(f"grant create {key} --grantee {name} --operation Encrypt")["grant_id"]
        return Right(name, self._encrypting(name), f"grant revoke {key} --grant {grant}", "RevokeGrant", grant)

    def _give_key(self, name: str) -> Right:
        key = create_key(self._eu.admin)
        return Right(name, self._encrypting(USER, key), f"key disable {key}", "DisableKey", key)

    def _give_access_key(self, name: str) -> Right:
        eu = self._eu
        access_key = create_access_key(eu.create_principal(name, "key-user"), eu.name)

        def use(node: str) -> object:
            return Aws(connect(eu, [eu.hosts[node]]), self._deployment.keys["invoices"], access_key).encrypt(b"hello")

        return Right(name, use, f"access-key delete {access_key.key_id}", "DeleteAccessKey", access_key.key_id)

    def _give_trust(self, name: str, is_of_shop: bool = False) -> Right:
        """The first probe after the revocation uses an earlier session, and later probes log in."""
        eu = self._eu
        self._deployment.trust(name, SHOP_PEOPLE if is_of_shop else PEOPLE)
        key = self._deployment.keys[SHOP_KEY if is_of_shop else "invoices"]
        account = SHOP_ID if is_of_shop else FIRST_ACCOUNT
        workloads = {
            node: Workload(self._deployment.issuer, name, eu.name, connect(eu, [host]), key, account)
            for node, host in eu.hosts.items()
        }
        revocation = f"role distrust {name} --issuer {ISSUER} --subject {name}"
        return Right(name, lambda node: workloads[node].encrypt(b"hello"), revocation, "RemoveTrust", name, is_of_shop)

    def _give_account(self, name: str) -> Right:
        """A new team, whose suspension never ends."""
        eu = self._eu
        people = {f"{name}.{person}": "" for person in ("ada", "ben")}
        for person in people:
            people[person] = eu.operator.call(f"certificate enrol --new-key --dir {ENROLLED}/{person}")["fingerprint"]
        operators = " ".join(f"--operator {person}={fingerprint}" for person, fingerprint in people.items())
        fingerprints = " ".join(f"--fingerprint {fingerprint}" for fingerprint in people.values())
        agree(eu.operator, eu.admin, f"account create {name} {operators}", fingerprints)
        for person in people:
            eu.enrol(person)
        use = self.running(f"{name}.ada", "issuer list")
        return Right(name, use, f"account suspend {name} --yes", "SuspendAccount", name)
