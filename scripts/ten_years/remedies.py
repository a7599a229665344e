"""Follows the commands that Conclave prints. Only placeholders, and what the text around them says, are added."""

import re
from collections.abc import Sequence

from year.deployment.commands import agree

from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError
from ten_years.people import Person, Staff
from ten_years.site import Site, type_command
from ten_years.tally import Tally

SAVE_CHANGE = re.compile(r"--save-change (\S+)")


def find_command(text: str, start: str) -> str:
    """The first command in `text` that begins with `conclave START`, without the program's name."""
    if not (found := re.search(rf"conclave ({re.escape(start)}[^`\n]*)", text)):
        raise HarnessError(f"this advice has no command `conclave {start}`: {text}")
    return found[1]


def issue_with_approvals(operator: Client, save_change: str, holders: Sequence[str], approve: str = "") -> None:
    """Runs a `pki issue` with --save-change, lets each holder approve offline, and repeats it with the approvals."""
    if not (change := SAVE_CHANGE.search(save_change)):
        raise HarnessError(f"`conclave {save_change}` needs the offline CA")
    approve = approve or f"operator approve --identity-change {change[1]}"
    operator.call(save_change)
    holder = operator.without_certificate()
    operator.write("approvals", "".join(type_command(holder, f"{approve} {share}") for share in holders))
    operator.call(SAVE_CHANGE.sub("--approval approvals", save_change))
    (operator.cwd / change[1]).unlink()


def issue_as_printed(operator: Client, text: str, holders: Sequence[str]) -> None:
    """Leaves a new key and its certificate in the folder `new`."""
    request = find_command(text, "pki request")
    operator.call(request)
    text = text.partition(request)[2]
    approve = find_command(text, "operator approve").removesuffix(" --share-file SHARE >> approvals")
    issue_with_approvals(operator, find_command(text, "pki issue"), holders, approve)


class Remedies:
    """What the people of one site do about a due row."""

    def __init__(self, site: Site, staff: Staff, tally: Tally) -> None:
        self._site = site
        self._staff = staff
        self._tally = tally

    def renew(self, person: Person, advice: str) -> None:
        self._call(person.client, find_command(advice, "certificate renew"))

    def follow(self, operator: Person, row: Json) -> bool:
        """Acts on a due row that is not the operator's own. Returns False if it waits for somebody else."""
        kind, subject, text = row["kind"], row["subject"], row["next_step"]
        if row["needs"] in ("offline-ca", "ceremony"):
            # The issuing CA's own row announces the end of the ten years, and the scenario checks its date.
            self._tally.offline_ca_uses += kind != "issuing-ca"
            return False
        if kind == "share-proof":
            share = self._site.share_file(int(subject.split()[-1]))
            operator.client.call(f"{find_command(text, 'operator prove')} --share-file {share}")
            self._tally.proofs += 1
            return True
        if kind == "person" and _waits_for_help(person := self._staff.people[subject]):
            self._replace_key(operator, person, text)
            return True
        if kind == "account-locked-out" and any(map(_waits_for_help, self._staff.of_account(subject))):
            self._bring_back_team(operator, text)
            return True
        return False

    def _replace_key(self, operator: Person, person: Person, text: str) -> None:
        def at_laptop(start: str) -> Json:
            return self._call(person.client, find_command(text, start).replace("DIR", person.laptop))

        fingerprint = at_laptop("certificate enrol --new-key")["fingerprint"]
        token = find_command(text, "certificate token").replace("FINGERPRINT", fingerprint)
        colleagues = (it for it in self._staff.of_account(person.account) if it.can_work and it is not operator)
        second = self._staff.operator if "--successor" in token else next(colleagues)
        agree(operator.client, second.client, token, f"--fingerprint {fingerprint}")
        self._tally.commands.update({"certificate token": 2, "approval approve": 1})
        at_laptop("certificate enrol --in")
        (self._site.folder / f"{person.name}.token").unlink(missing_ok=True)
        person.needs_help = False

    def _bring_back_team(self, operator: Person, text: str) -> None:
        person = self._staff.people[find_command(text, "pki request").split()[2]]
        issue_as_printed(operator.client, text, self._site.convene("a team with nobody left"))
        self._tally.commands.update({"pki request": 1, "pki issue": 2})
        self._site.take_files(person.name, self._site.folder / person.stem)
        person.needs_help = False

    def _call(self, client: Client, line: str) -> Json:
        self._tally.commands[" ".join(line.split()[:2])] += 1
        return client.call(line)


def _waits_for_help(person: Person) -> bool:
    return person.needs_help and not person.is_away
