"""A small domain of another organisation, which has no CA's key either, and the link to it."""

import shutil
from base64 import b64decode
from contextlib import ExitStack
from tempfile import TemporaryDirectory

from year.deployment.commands import insist

from lib.harness.client import Client
from lib.harness.waiting import HarnessError, wait_for_value
from ten_years.chores import Chores
from ten_years.people import Person, Staff
from ten_years.remedies import issue_with_approvals
from ten_years.repairs import prove_shares
from ten_years.site import FOUNDER, Site
from ten_years.tally import Tally

# Manages and uses the multi-region keys, in both domains.
KEY_OWNER = "bob"
FIELDS = f"""\
clients = {{ {KEY_OWNER} = ["key-administrator", "key-user"] }}
seal.type = "file"
issuing_ca.node_lifetime = "90d"
"""


class Partner:
    """Its own ceremonies are not counted."""

    def __init__(self, stack: ExitStack, name: str, home: Site, home_staff: Staff) -> None:
        tally = Tally()
        folder = home.folder.with_name(name)
        folder.mkdir()
        # `doctor` warns if a single node has its backups on the file system of its data.
        (folder / "shared").symlink_to(stack.enter_context(TemporaryDirectory(dir="/dev/shm")))
        self.site = Site(stack, home.binary, folder, FIELDS, tally.sittings)
        self.site.clock = home.clock
        self.site.initialize(nodes=1)
        self._staff = Staff(
            Person(self.site, FOUNDER, f"pki/{FOUNDER}", is_operator=True),
            Person(self.site, KEY_OWNER, f"pki/{KEY_OWNER}"),
        )
        self._home = home
        self._home_staff = home_staff
        self._key_id = ""
        self.site.client().call("backup journal set follow")
        prove_shares(self.site, self.site.client())
        self.chores = Chores(self.site, self._staff, tally)

    def link(self) -> None:
        """Links the domains, and replicates a new key."""
        home_holders, holders = self._home.convene("a new link"), self.site.convene("a new link")
        _certify_link(self._home, self._home_staff.operator.client, home_holders, caller=self.site)
        _certify_link(self.site, self._staff.operator.client, holders, caller=self._home)
        self._add_link(home_holders, holders)
        owner = self._home_staff.people[KEY_OWNER].client
        self._key_id = owner.call("key create --multi-region")["key_id"]
        owner.call(f"key replicate {self._key_id} --to {self.site.name}")
        self._check_replica()

    def link_after_restore(self) -> None:
        """Links the restored domain again, and sends a new version of the key."""
        _install_link_files(self._home, self.site.name)
        self._add_link(self._home.convene("a link after a restore"), self.site.convene("a link after a restore"))
        owner = self._home_staff.people[KEY_OWNER].client
        owner.call(f"key rotate {self._key_id}")
        self._wait_for_link()
        self._check_replica()

    def part(self) -> None:
        """Ends the link, and switches the domain off."""
        operator, name = self._home_staff.operator.client, self.site.name
        operator.call(f"link remove {name} {' '.join(self._home.convene('the end of a link'))}")
        operator.call(f"certificate revoke --file {self.site.folder}/links/{self._home.name}/client.pem")
        owner = self._home_staff.people[KEY_OWNER].client
        owner.call(f"key tag {self._key_id} --tag conclave:given-up-replicas={name}")
        self.site.stop(*self.site.machines)

    def _add_link(self, home_holders: list[str], holders: list[str]) -> None:
        for operator, other, shares in [
            (self._home_staff.operator, self.site, home_holders),
            (self._staff.operator, self._home, holders),
        ]:
            terms = f"--to {other.endpoints} --id {other.domain_id} --regions {other.name}"
            operator.client.call(f"link add {other.name} {terms} {' '.join(shares)}")
        self._wait_for_link()

    def _wait_for_link(self) -> None:
        def observe() -> list[tuple[str, int]]:
            sides = [(self._home_staff.operator, self.site), (self._staff.operator, self._home)]
            links = [operator.client.call(f"link status {other.name}")["links"][0] for operator, other in sides]
            return [(link["state"], link["waiting_changes"]) for link in links]

        wait_for_value(f"the link to {self.site.name}", observe, [("active", 0)] * 2)

    def _check_replica(self) -> None:
        sender, receiver = (staff.people[KEY_OWNER].client for staff in (self._home_staff, self._staff))
        sender.write("order", "an order")
        receiver.write("order.enc", b64decode(sender.call(f"encrypt {self._key_id} --in order")["ciphertext"]))
        if b64decode(insist(receiver, "decrypt --in order.enc")["plaintext"]) != b"an order":
            raise HarnessError(f"the replica in {self.site.name} decrypts to a wrong plaintext")


def _certify_link(site: Site, operator: Client, holders: list[str], caller: Site) -> None:
    """Gives the nodes of `caller` a certificate of `site`."""
    name = f"link-{caller.name}"
    operator.call(f"pki request {name} --dir new")
    issue = f"pki issue client {name} --dir pki --request new/{name}.csr --out new"
    issue_with_approvals(operator, f"{issue} --save-change {name}.json", holders)
    files = caller.folder / "links" / site.name
    site.take_files(name, files / "client")
    shutil.copy(site.folder / "pki/ca.pem", files)
    _install_link_files(caller, site.name)


def _install_link_files(site: Site, other: str) -> None:
    for machine in site.machines:
        shutil.copytree(site.folder / "links" / other, machine.folder / "links" / other)
