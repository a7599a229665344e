"""An operator's folder with the description of a domain, and a subfolder in place of each machine.

The steps are those of docs/guides/start-by-hand.md.
"""

import itertools
import os
import shlex
import shutil
import subprocess
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from lib.harness import ports, processes
from lib.harness.client import Client
from lib.harness.clock import REAL_TIME, Clock
from lib.harness.cluster import settled_status
from lib.harness.waiting import DEADLINE_SECS, HarnessError, wait_for

DAY_SECS = 86_400
HOST = "127.0.0.1"
FOUNDER = "alice"
SHARES_NEEDED = 3
SHARES = 5
DESCRIPTION = """\
cluster = "{name}"
domain_name = "{name}"
account = "123456789012"
shares = "{needed}-of-{shares}"
operator = "{founder}"
regions = ["{name}"]
backup = {{ to = "{folder}/shared/backups", keep = {backups_kept} }}
audit = {{ archive_to = "{folder}/shared/audit", local_gib = 0.1 }}
settings = {{ data_dir = "data", cache_dir = "cache", start_code_file = "start-code", worker_threads = 1 }}
{fields}
"""
NODE = """\
[[nodes]]
name = "{name}"
address = "{host}"
region = "{region}"
zone = "{name}"
ports = {{ api = {api}, peer = {peer}, probe = {probe} }}
"""


def clock_of(day: int) -> Clock:
    """The clock of the date `day` days from now."""
    return Clock.starting_at(int(time.time()) + day * DAY_SECS)


def type_command(client: Client, line: str) -> str:
    """Returns the text that a command prints for people. The command must succeed."""
    return processes.check_output([client.binary, *shlex.split(line)], client.cwd, client.env | client.clock.env)


@dataclass
class Machine:
    name: str
    # Has the configuration, the keys, the data and the log.
    folder: Path
    api: int
    peer: int
    probe: int
    process: subprocess.Popen[bytes] | None = None

    @property
    def flags(self) -> str:
        """Point a `cluster` command at this machine."""
        return f"--dir {self.folder.name} --user {os.geteuid()}"

    @property
    def member(self) -> str:
        return f"{self.name}={HOST}:{self.peer}"

    @property
    def address(self) -> str:
        return f"{HOST}:{self.api}"

    def assert_running(self) -> None:
        processes.assert_running(f"node {self.name}", self.process, self.folder / "log")


class Site:
    """The name of `folder` is that of the cluster, the domain and its region."""

    def __init__(self, stack: ExitStack, binary: Path, folder: Path, fields: str, sittings: Counter[str]) -> None:
        """`fields` are further lines of the description."""
        (folder / "shared/audit").mkdir(parents=True, mode=0o700)
        self.name = folder.name
        self.folder = folder
        self.binary = binary
        self.clock = REAL_TIME
        self.backups_kept = 28
        self.domain_id = ""
        self.generation = 1
        # The machines of the description.
        self.machines: list[Machine] = []
        self._stack = stack
        self._fields = fields
        self._sittings = sittings
        self._audit_key = ""
        self._numbers = itertools.count(1)

    def client(self, stem: str = f"pki/{FOUNDER}") -> Client:
        """A client with the files STEM.pem and STEM.key."""
        env = {
            "CONCLAVE_CA_CERT": "pki/ca.pem",
            "CONCLAVE_CLIENT_CERT": f"{stem}.pem",
            "CONCLAVE_CLIENT_KEY": f"{stem}.key",
            "CONCLAVE_ENDPOINTS": self.endpoints,
            "CONCLAVE_START_CODES": ":".join(f"{it.folder.name}/start-code" for it in self.machines if it.process),
            "CONCLAVE_DOMAIN_ID": self.domain_id,
            "CONCLAVE_AUDIT_KEY": self._audit_key,
        }
        return Client(self.binary, self.folder, {name: value for name, value in env.items() if value}, self.clock)

    @property
    def endpoints(self) -> str:
        return ",".join(f"https://{it.address}" for it in self.machines if it.process)

    def share_file(self, number: int) -> str:
        return f"shares-{self.generation}/operator-share-{number}"

    def convene(self, cause: str) -> list[str]:
        """Counts a sitting of k share holders, and returns a flag for the share of each."""
        self._sittings[cause] += 1
        return [f"--share-file {self.share_file(number)}" for number in range(1, SHARES_NEEDED + 1)]

    def initialize(self, nodes: int) -> None:
        """Creates the cluster, and deletes the CA's key."""
        self.machines = [self.buy_machine(f"n{number}") for number in range(1, nodes + 1)]
        for machine in self.machines:
            self.request(machine)
        self.configure("--new-ca")
        for machine in self.machines:
            self.install(machine)
        self.start(*self.machines)
        created = self.client().call(f"operator init --in cluster.toml --shares-out shares-{self.generation}")
        (self.folder / "pki/ca.key").unlink()
        self._audit_key = created["audit_verifier_key"]
        self.set_domain_id(created["domain_id"])
        self.wait_until_open(self.client())

    def buy_machine(self, name: str, predecessor: Machine | None = None) -> Machine:
        """An empty machine, with the addresses of its predecessor if it has one."""
        folder = self.folder / f"{name}-machine-{next(self._numbers)}"
        if predecessor:
            return Machine(name, folder, predecessor.api, predecessor.peer, predecessor.probe)
        api, peer, probe = (int(ports.claim_address(self._stack).rpartition(":")[2]) for _ in range(3))
        return Machine(name, folder, api, peer, probe)

    def request(self, machine: Machine) -> str:
        """Creates the node's key. Returns the command for its certificate, without a signer."""
        name = machine.name
        request = self.client().call(f"cluster request {name} {machine.flags}")["request_pem"]
        (self.folder / f"{name}.csr").write_text(request)
        return f"pki issue node {name} --dir pki --request {name}.csr --host {HOST} --region {self.name}"

    def configure(self, flags: str = "") -> None:
        """Writes the description, and from it the setup files."""
        head = DESCRIPTION.format(
            name=self.name,
            folder=self.folder,
            founder=FOUNDER,
            needed=SHARES_NEEDED,
            shares=SHARES,
            backups_kept=self.backups_kept,
            fields=self._fields,
        )
        nodes = [NODE.format(host=HOST, region=self.name, **vars(machine)) for machine in self.machines]
        (self.folder / "cluster.toml").write_text("".join([head, *nodes]))
        self.client().call(f"cluster configure {flags}")

    def install(self, machine: Machine, flags: str = "") -> None:
        self.client().call(f"cluster install --in setup/{machine.name}.setup {machine.flags} {flags}")
        if self.domain_id:
            self._write_domain_id(machine)

    def set_domain_id(self, domain_id: str) -> None:
        self.domain_id = domain_id
        for machine in self.machines:
            self._write_domain_id(machine)

    def start(self, *machines: Machine) -> None:
        """Starts the nodes, and waits until each listens."""
        for machine in machines:
            (machine.folder / "start-code").unlink(missing_ok=True)
            argv = [str(self.binary), "server", "--die-with-parent", str(os.getpid()), "--config", "conclave.toml"]
            with (machine.folder / "log").open("ab") as log:
                machine.process = self._stack.enter_context(processes.start(argv, machine.folder, self.clock.env, log))
        for machine in machines:
            _wait_until_listening(machine)

    def stop(self, *machines: Machine) -> None:
        running = [machine.process for machine in machines if machine.process]
        for machine in machines:
            if machine.process:
                machine.assert_running()
            machine.process = None
        for process in running:
            process.terminate()
        for process in running:
            process.wait(DEADLINE_SECS)

    def restart_at(self, clock: Clock) -> None:
        self.stop(*self.machines)
        self.clock = clock
        self.start(*self.machines)

    def wait_until_open(self, client: Client) -> None:
        running = [machine for machine in self.machines if machine.process]

        def is_open() -> bool:
            for machine in running:
                machine.assert_running()
            return bool(settled_status(client, [machine.name for machine in running]))

        try:
            wait_for(f"{self.name} to open", is_open)
        except HarnessError as error:
            raise HarnessError(f"{error}; `conclave status` ends with {client.attempt('status')}") from None

    def take_files(self, name: str, stem: Path) -> None:
        """Moves a new key and its certificate from the folder `new`, which printed commands use, to their owner."""
        stem.parent.mkdir(parents=True, exist_ok=True)
        for suffix in ("pem", "key"):
            (self.folder / f"new/{name}.{suffix}").replace(f"{stem}.{suffix}")
        shutil.rmtree(self.folder / "new")

    def _write_domain_id(self, machine: Machine) -> None:
        self.client().call(f"cluster set-domain-id {self.domain_id} {machine.flags}")


def _wait_until_listening(machine: Machine) -> None:
    def listens() -> bool:
        machine.assert_running()
        return (machine.folder / "start-code").exists() and ports.listens(machine.api)

    wait_for(f"{machine.name} to start", listens)
