"""A domain whose nodes have small disks, open with an HSM, and share file servers for the backups and the archive."""

import itertools
import json
import os
import shutil
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from lib.harness import hsm, tools
from lib.harness.client import Client, Json, share_flags
from lib.harness.cluster import Cluster, Node
from lib.harness.waiting import DEADLINE_SECS, HarnessError, wait_for_value
from year.deployment.commands import agree
from year.deployment.network import Host, Network
from year.deployment.safe import CA_KEY, Safe
from year.deployment.storage import FileServer, mount_small_disk

# Has only the role `operator`.
OPERATOR = "alice"
# Has all roles but `key-importer`.
ADMIN = "admin"
ADMIN_ROLES = ["operator", "key-administrator", "key-user", "auditor"]
# The first asks, and the second approves.
PEOPLE = (OPERATOR, ADMIN)
# Only passes TLS, for the nodes of the other domain.
LINK = "link"
SHARES_NEEDED = 3
SHARES = 5
SIGV4_PORT = 7443
XKS_PORT = 7444
BACKUPS = "backup-server/backups"
ARCHIVE = "archive-server/audit"
# Has a folder for each client with a certificate of the issuing CA.
ENROLLED = "enrolled"
# The output of founding.py.
FOUNDING = "founding"
SNAPSHOT_ENTRIES = 2_000
# A recovery skips so many log indexes.
INDEX_GAP = 1 << 40
# For a change of the members.
LONG_TIMEOUT = "--timeout 300"
# The key store, and the label of its token.
STORE = "main"
# Has the secret of the key store, which each new machine imports.
STORE_SECRET = "main.secret"
# Joins only for a while, and has no clients.
GUEST = "guest"
SECTIONS = """\
[xks]
listen = "{address}:{xks_port}"
cert = "{name}.pem"
key = "{name}.key"
[backup]
to = "{backups}"
every = "5m"
keep = 3
[audit]
archive_to = "{archive}"
local_gib = 0.01
[[audit.files]]
name = "files"
dir = "events"
[drill]
pause_secs = 0
"""


class Domain:
    """Each machine has a folder NAME-NUMBER. A new machine gets a new folder, so the old disks and logs stay."""

    def __init__(
        self, stack: ExitStack, binary: Path, folder: Path, network: Network, region_of: Mapping[str, str]
    ) -> None:
        """The name of `folder` is that of the domain. The region of the first node is home.

        If founding.py has created the domain, `folder` has its files. Only that domain has a key store.
        """
        self.name = folder.name
        self.folder = folder
        self.region_of = region_of
        self.regions = list(dict.fromkeys(region_of.values()))
        self.hosts = {name: network.add_host(name) for name in region_of}
        self._guest_host = network.add_host(f"{self.name}-{GUEST}")
        self._is_founded = (folder / FOUNDING).exists()
        if self._is_founded:
            self._unpack_safe()
        self.cluster = Cluster(stack, binary, folder, [OPERATOR, ADMIN], has_ca=self._is_founded)
        self.cluster.client().call(f"pki issue client {LINK} --dir pki")
        self.safe = Safe(folder)
        self.backup_server = FileServer(stack, (folder / BACKUPS).parent)
        self.archive_server = FileServer(stack, (folder / ARCHIVE).parent)
        for location in (BACKUPS, ARCHIVE):
            (folder / location).mkdir(mode=0o700)
        self.enrolled: list[str] = []
        (folder / ENROLLED).mkdir()
        # The newest machine of each name.
        self.nodes: dict[str, Node] = {}
        # The names of the nodes that the operators expect to serve.
        self.serving = list(region_of)
        self.generation = 1
        self._id = ""
        self._audit_key = ""
        self._linked: Domain | None = None
        self._machines = itertools.count(1)

    @property
    def operator(self) -> Client:
        return self.cluster.client(*(self.nodes[name] for name in self.serving))

    @property
    def admin(self) -> Client:
        return self.operator.as_principal(ADMIN)

    @property
    def shares(self) -> str:
        """The flags with enough of the present operator shares."""
        return share_flags(f"shares-{self.generation}", SHARES_NEEDED)

    @property
    def all_shares(self) -> str:
        """The same with the earlier operator shares too, which the older backups need."""
        return " ".join(share_flags(f"shares-{number}", SHARES_NEEDED) for number in range(1, self.generation + 1))

    def application(self, principal: str) -> Client:
        """Knows all nodes, whatever has become of them."""
        client = self.cluster.client(*self.nodes.values())
        if principal not in self.enrolled:
            return client.as_principal(principal)
        files = f"{ENROLLED}/{principal}/client"
        return client.with_env(CONCLAVE_CLIENT_CERT=f"{files}.pem", CONCLAVE_CLIENT_KEY=f"{files}.key")

    def hosts_of(self, names: Sequence[str]) -> list[Host]:
        return [self.hosts[name] for name in names]

    def initialize(self, goal: str, linked: "Domain") -> None:
        self._linked = linked
        nodes = [self.install(name) for name in self.region_of]
        self.cluster.start(*nodes)
        members = " ".join(f"--member {node.name}={node.peer}" for node in nodes)
        placement = f"--regions {','.join(self.regions)} --survive {goal} --home {self.regions[0]}"
        created = self.operator.call(
            f"operator init --domain-name {self.name} {members} {placement} {self._new_shares()}"
        )
        self._audit_key = created["audit_verifier_key"]
        self._set_id(created["domain_id"])
        self.settle()
        self.operator.call(f"principal create {ADMIN} {' '.join(f'--role {role}' for role in ADMIN_ROLES)}")
        self.prove_shares()

    def adopt(self, linked: "Domain") -> None:
        """Starts the nodes from the disks and the tokens that founding.py has saved."""
        self._linked = linked
        founding = self.folder / FOUNDING
        for location in (BACKUPS, ARCHIVE):
            shutil.copytree(founding / Path(location).name, self.folder / location, dirs_exist_ok=True)
        for name, host in self.hosts.items():
            folder = (founding / name).rename(self.folder / self._new_machine(name))
            (folder / "data").rename(founding / name)
            self.nodes[name] = self._equip(self.cluster.adopt_node(name, folder.name, host.address), host)
            shutil.copytree(founding / name, folder / "disk/data", dirs_exist_ok=True)
        lines = (founding / "safe/domain.env").read_text().splitlines()
        variables = dict(line.removeprefix("export ").split("=", 1) for line in lines if "CONCLAVE_" in line)
        self._audit_key = variables["CONCLAVE_AUDIT_KEY"].strip("'\"")
        self._set_id((founding / "safe/domain-id").read_text().strip())
        shutil.rmtree(founding)
        self.cluster.start(*self.nodes.values())
        self.settle()
        self.prove_shares()

    def create_principal(self, name: str, role: str, people: tuple[str, str] = PEOPLE) -> Client:
        """The principal gets a certificate of the offline root while the safe is open, and enrols otherwise."""
        if not self.safe.is_open:
            return self.admit(name, role, people)
        self.operator.as_principal(people[0]).call(f"principal create {name} --role {role}")
        self.operator.call(f"pki issue client {name} --dir pki")
        return self.application(name)

    def admit(self, name: str, role: str, people: tuple[str, str] = PEOPLE) -> Client:
        """Two people of the principal's account let it enrol."""
        self.agree(people, f"certificate token {name} --role {role} --out {name}.token")
        return self.enrol(name)

    def agree(self, people: tuple[str, str], line: str) -> None:
        requester, approver = map(self.operator.as_principal, people)
        agree(requester, approver, line)

    def enrol(self, name: str) -> Client:
        self.operator.call(f"certificate enrol --in {name}.token --dir {ENROLLED}/{name}")
        self.enrolled.append(name)
        return self.application(name)

    def install(self, name: str) -> Node:
        """Prepares a new machine at the address of the old one, with a new certificate, HSM and disk."""
        self.nodes[name] = self._create_machine(name, self.hosts[name], self.region_of[name])
        return self.nodes[name]

    def start_guest(self, region: str) -> Node:
        """Starts a further machine, which stays out of `nodes`."""
        node = self._create_machine(GUEST, self._guest_host, region)
        self.cluster.start(node)
        return node

    def _create_machine(self, name: str, host: Host, region: str) -> Node:
        node = self.cluster.create_node(name, self._new_machine(name), host.address, region)
        hsm.create_token(node.folder)
        return self._equip(node, host)

    def _new_machine(self, name: str) -> str:
        return f"{name}-{next(self._machines)}"

    def _equip(self, node: Node, host: Host) -> Node:
        """Gives a node with a certificate and a seal its empty disk, its configuration and its key store."""
        mount_small_disk(node.folder / "disk")
        (node.folder / "disk/data").mkdir(mode=0o700)
        (node.folder / "data").symlink_to("disk/data")
        node.has_hsm = True
        node.launcher = host.launcher
        node.sigv4 = f"{host.address}:{SIGV4_PORT}"
        locations = {"backups": self.folder / BACKUPS, "archive": self.folder / ARCHIVE}
        node.sections = SECTIONS.format(name=node.name, address=host.address, xks_port=XKS_PORT, **locations)
        if self._is_founded:
            node.sections += f'[key_stores.{STORE}]\nmodule = "{tools.softhsm_module()}"\ntoken_label = "{STORE}"\n'
        node.configure(SNAPSHOT_ENTRIES)
        if self._is_founded:
            hsm.add_token(node.folder, STORE)
            source = f"--pin-file {node.folder.name}/hsm/pin --in {STORE_SECRET}"
            self.call_on_machine(node, f"hsm create-key --label {STORE}.default {source}")
        if self._linked:
            folder = node.folder / "links" / self._linked.name
            folder.mkdir(parents=True)
            for source, target in {
                "ca.pem": "ca.pem",
                f"{LINK}.pem": "client.pem",
                f"{LINK}.key": "client.key",
            }.items():
                shutil.copy(self._linked.folder / "pki" / source, folder / target)
        return node

    def call_on_machine(self, node: Node, line: str) -> Json:
        """Runs a command with the configuration, the HSM and the network of a stopped node."""
        client = replace(self.cluster.client(node), launcher=node.launcher).with_env(**hsm.configure(node.folder))
        return client.call(f"{line} --config {node.folder.name}/conclave.toml")

    def start_new_machines(self, names: Sequence[str]) -> tuple[Client, str]:
        """Returns an operator who knows their start codes and one other node, and the arguments that name them."""
        member = next(self.nodes[name] for name in self.serving if name not in names)
        nodes = [self.install(name) for name in names]
        self.cluster.start(*nodes)
        arguments = " ".join(f"{node.name}={node.peer}" for node in nodes)
        return self.cluster.client(member, *nodes).at(member.api), f"{arguments} {self.shares} {LONG_TIMEOUT}"

    def kill(self, *names: str) -> None:
        for name in names:
            self._signal(name, signal.SIGKILL)
        for node in (self.nodes[name] for name in names):
            if node.process:
                node.process.wait(DEADLINE_SECS)
            node.process = None

    @contextmanager
    def paused(self, name: str) -> Iterator[None]:
        self._signal(name, signal.SIGSTOP)
        process = self.nodes[name].process
        stat = Path(f"/proc/{process and process.pid}/stat")
        wait_for_value(f"{name} to pause", lambda: ") T " in stat.read_text(), True)
        yield
        self._signal(name, signal.SIGCONT)

    def settle(self) -> Json:
        """Waits until the serving nodes are open voters with a leader at home. Returns the status."""
        status: Json = None

        def list_complaints() -> list[str]:
            nonlocal status
            for name in self.serving:
                self.nodes[name].assert_running()
            outcome = self.operator.attempt("status --timeout 10")
            if outcome.code != 0:
                return [str(outcome)]
            status = json.loads(outcome.stdout)
            return list(self._find_complaints(status))

        wait_for_value(f"{self.name} to settle", list_complaints, [])
        return status

    def back_up(self) -> None:
        self.safe.refuse_if_closed("make a backup")
        self.operator.call(f"backup create --to {BACKUPS}")

    def move_old_journal_objects(self) -> None:
        """Moves all objects from before the last recovery."""
        self.back_up()
        index = max(node["applied_index"] for node in self.settle()["nodes"])
        self.move_journal_objects(range(index - INDEX_GAP // 2))

    def move_journal_objects(self, indexes: range) -> None:
        """The remedy for `journal-objects-kept`. The name of an object begins with its log index."""
        aside = self.backup_server.mount_point / "old-journal"
        aside.mkdir(exist_ok=True)
        for file in (self.folder / BACKUPS / "keys").glob("[0-9]*-*"):
            if int(file.name.partition("-")[0]) in indexes:
                # The retention may have been faster.
                with suppress(FileNotFoundError):
                    file.rename(aside / file.name)

    def prove_shares(self) -> None:
        self.operator.call(f"operator prove {share_flags(f'shares-{self.generation}', SHARES)}")

    def replace_shares(self) -> None:
        """Follows docs/guides/rekeying.md, except for the link."""
        approval = self.shares
        self.generation += 1
        self._set_id(self.operator.call(f"operator deal {self._new_shares()} {approval}")["domain_id"])
        self.settle()
        self.prove_shares()
        self.back_up()

    def add_link(self, other: "Domain") -> None:
        """Adds or renews this side of the link, unless it has the present id of `other` and is not suspended."""
        links = self.operator.call("link status")["links"]
        if not links or links[0]["state"] == "suspended" or links[0]["domain_id"] != other._id:
            endpoints = ",".join(f"https://{node.api}" for node in other.nodes.values())
            terms = f"--to {endpoints} --id {other._id} --regions {','.join(other.regions)}"
            self.operator.call(f"link add {other.name} {terms} {self.shares}")

    def wait_for_link(self) -> None:
        settled = {"state": "active", "waiting_changes": 0, "full_pass": False, "failed_changes": [], "problems": []}

        def observe() -> Json:
            link = self.operator.call("link status")["links"][0]
            return {name: link[name] for name in settled}

        wait_for_value(f"the link of {self.name} to settle", observe, settled)

    def _unpack_safe(self) -> None:
        founding = self.folder / FOUNDING
        (founding / "pki").rename(self.folder / "pki")
        (founding / "safe/ca.key").rename(self.folder / CA_KEY)
        (self.folder / "shares-1").mkdir(mode=0o700)
        for share in founding.glob("safe/operator-share-*"):
            share.rename(self.folder / "shares-1" / share.name)
        (self.folder / STORE_SECRET).touch(0o600)
        (self.folder / STORE_SECRET).write_text(os.urandom(32).hex())

    def _find_complaints(self, status: Json) -> Iterator[str]:
        ready = [
            it["id"] for it in status["nodes"] if (it["state"], it["role"]) == ("open", "voter") and it["has_quorum"]
        ]
        details = {it["id"]: f"{it['role']}, {it['state']}: {it['detail']}" for it in status["nodes"]}
        yield from (f"{name} does not serve ({details.get(name)})" for name in self.serving if name not in ready)
        at_home = [name for name in self.serving if self.region_of[name] == self.regions[0]]
        if status["leader"] not in (at_home or self.serving):
            yield f"the leader is {status['leader']}"
        if status["pending_epoch"]:
            yield f"a root key waits for {status['pending_missing']}"

    def _new_shares(self) -> str:
        return f"--shares {SHARES_NEEDED}-of-{SHARES} --shares-out shares-{self.generation}"

    def _set_id(self, domain_id: str) -> None:
        self._id = domain_id
        self.cluster.set_identity(domain_id, self._audit_key)

    def _signal(self, name: str, number: signal.Signals) -> None:
        node = self.nodes[name]
        if node.process is None:
            raise HarnessError(f"{name} does not run")
        node.assert_running()
        node.process.send_signal(number)
