"""The changes of a running cluster, as the guides describe them. None has the CA's key."""

import itertools
import shutil
from collections.abc import Sequence

from lib.harness.client import Client
from lib.harness.waiting import HarnessError, wait_for
from ten_years.people import Staff
from ten_years.remedies import issue_as_printed, issue_with_approvals
from ten_years.site import SHARES, SHARES_NEEDED, Machine, Site

LONG_TIMEOUT = "--timeout 300"


def prove_shares(site: Site, operator: Client) -> None:
    for number in range(1, SHARES + 1):
        operator.call(f"operator prove --share-file {site.share_file(number)}")


def wait_for_journal(operator: Client) -> None:
    wait_for("the key journal", lambda: operator.call("backup journal status")["all_saved"])


class Repairs:
    def __init__(self, site: Site, staff: Staff) -> None:
        self._site = site
        self._staff = staff
        self._node_numbers = itertools.count(len(site.machines) + 1)

    @property
    def _operator(self) -> Client:
        return self._staff.operator.client

    def replace_disk(self, machine: Machine) -> None:
        """The machine's configured certificate must have expired. The node then prints the commands for a new one."""
        site = self._site
        site.stop(machine)
        for name in ("data", "cache"):
            shutil.rmtree(machine.folder / name)
        (machine.folder / "log").rename(machine.folder / "log.old-disk")
        try:
            site.start(machine)
        except HarnessError:
            machine.process = None
        else:
            raise HarnessError(f"{machine.name} starts on a new disk, although its configured certificate has expired")
        holders = site.convene("a new disk")
        issue_as_printed(self._operator, (machine.folder / "log").read_text(), holders)
        site.take_files(machine.name, machine.folder / machine.name)
        self._admit("replace", [machine], holders)

    def replace_machine(self) -> None:
        """Adds a node with a new name, and removes the oldest."""
        site = self._site
        old, new = site.machines[0], site.buy_machine(f"n{next(self._node_numbers)}")
        holders = site.convene("a new machine")
        site.machines.append(new)
        self._install_approved(new, holders)
        self._admit("add", [new], holders)
        site.machines.remove(old)
        self._operator.at(site.machines[0].address).call(f"node remove {old.name} {LONG_TIMEOUT}")
        site.stop(old)
        site.wait_until_open(self._operator)

    def change_setting(self) -> None:
        """Changes the description, and restarts one node at a time."""
        site = self._site
        site.backups_kept += 1
        site.configure()
        for machine in site.machines:
            site.install(machine, "--replace")
            if f"keep = {site.backups_kept}\n" not in (machine.folder / "conclave.toml").read_text():
                raise HarnessError(f"the configuration of {machine.name} lacks the changed setting")
            site.stop(machine)
            site.start(machine)
            site.wait_until_open(self._operator)

    def restore(self) -> None:
        """Loses all machines, restores on new ones at the same addresses, and then replaces the operator shares."""
        site = self._site
        wait_for_journal(self._operator)
        site.stop(*site.machines)
        for machine in site.machines:
            shutil.rmtree(machine.folder / "data")
        site.machines = [site.buy_machine(machine.name, machine) for machine in site.machines]
        first, *others = site.machines
        holders = site.convene("a restore, with new shares")
        shares = " ".join(holders)
        self._operator.call(f"{site.request(first)} --from shared/backups {shares}")
        site.configure()
        site.install(first)
        self._operator.call(f"backup restore shared/backups --config {first.folder.name}/conclave.toml --yes {shares}")
        site.start(first)
        self._operator.call(f"recover finish {shares}")
        site.wait_until_open(self._operator)
        for machine in others:
            self._install_approved(machine, holders)
        self._admit("add", others, holders)
        self._replace_shares(shares)

    def _replace_shares(self, shares: str) -> None:
        site = self._site
        site.generation += 1
        deal = f"operator deal --shares {SHARES_NEEDED}-of-{SHARES} --shares-out shares-{site.generation} {shares}"
        domain_id = self._operator.call(deal)["domain_id"]

        def is_warned() -> bool:
            return any(it["code"] == "domain-id-old" for it in self._staff.operator.run_doctor().problems)

        wait_for("`doctor` to warn of the old domain id", is_warned)
        site.set_domain_id(domain_id)
        prove_shares(site, self._operator)
        self._operator.call("backup create --to shared/backups")

    def _install_approved(self, machine: Machine, holders: Sequence[str]) -> None:
        save_change = f"{self._site.request(machine)} --save-change {machine.name}.json"
        issue_with_approvals(self._operator, save_change, holders)
        self._site.configure()
        self._site.install(machine)

    def _admit(self, verb: str, machines: Sequence[Machine], holders: Sequence[str]) -> None:
        member = next(machine for machine in self._site.machines if machine.process)
        self._site.start(*machines)
        members = " ".join(machine.member for machine in machines)
        self._operator.at(member.address).call(f"node {verb} {members} {' '.join(holders)} {LONG_TIMEOUT}")
        self._site.wait_until_open(self._operator)
