"""Runs three nodes under callgrind, and saves a profile of each node for each *window*.

A window begins and ends with a cluster at rest, so it contains whole operations. The load generator is suspended
between windows, and keeps its connections, so no window contains their handshakes.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from lib.harness import processes, web
from lib.harness.cluster import Cluster, Node
from lib.harness.waiting import DEADLINE_SECS, HarnessError, wait_for
from lib.instructions.slow_clock import SlowClock

ROLES = ("deciding", "leader", "storing")
IDLE = "idle"
WARM_UP_OPERATIONS = 128
IDLE_POLLS = 6
# Every window reads the metrics of all nodes at this pace, so the idle window has the same cost for them.
POLL_SECS = 1.0
# Valgrind counts each byte of a `rep movsb` or `rep stosb` as an instruction. The C library's vector loops avoid that.
NO_REP = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff"
LAUNCHER = (
    *(sys.executable, "-I", str(Path(__file__).with_name("without_auxv.py"))),
    *("valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no"),
    *("--demangle=no", "--dump-instr=yes", "--dump-line=no", "--callgrind-out-file=profile", "--vgdb-prefix=vgdb"),
    # Each chain of calls that leads to a compression function of SHA-256 gets its own counts.
    *(f"--separate-callers100={it}" for it in ("*sha256_block_data_order_*", "*sha2*sha256*compress*")),
)

COMMITTED = "conclave_replica_committed_txns_total"
RAFT_ENTRIES = "conclave_raft_applied_entries"
INDEXED = "conclave_audit_indexed_entries_total"
INDEX_LAG = "conclave_audit_index_lag_entries"
TERM = "conclave_raft_term_terms"
REQUESTS = "conclave_request_duration_seconds_count"
RETRIES = ("conclave_replica_propose_retries_total", "conclave_replica_conflicts_total")


@dataclass(frozen=True)
class Load:
    name: str
    # For `conclave bench`.
    arguments: str
    # The size of a window. The audit index works in blocks of 256 entries.
    operations_min: int
    # The counts are converted to Raft entries of this many operations.
    entry_size: int


SINGLE = Load("one-client", "--clients 1", 64, 1)
ENCRYPT = Load("encrypt", "--clients 64", 768, 32)
LOADS = (
    SINGLE,
    ENCRYPT,
    Load("batches", "--clients 2 --batch 256", 1024, 128),
    Load("create-key", "--clients 64 --op create-key", 512, 32),
)


@dataclass(frozen=True)
class Window:
    """What happened between the two ends of a profile."""

    seconds: float
    operations: int
    raft_entries: int
    # The audit entries that each node has added to its index.
    indexed: int

    def save(self, folder: Path) -> None:
        (folder / "window.json").write_text(json.dumps(asdict(self)))

    @staticmethod
    def load(folder: Path) -> "Window":
        return Window(**json.loads((folder / "window.json").read_text()))


class Metrics:
    def __init__(self, node: Node) -> None:
        node.assert_running()
        lines = web.send("GET", f"http://{node.probe}/metrics").text.splitlines()
        self._samples = dict(line.rsplit(" ", 1) for line in lines if line and not line.startswith("#"))

    def total(self, name: str, label: str = "") -> int:
        """The sum of the series that have `label`."""
        series = [it for it in self._samples if it.partition("{")[0] == name]
        if not series:
            raise HarnessError(f"the node has no metric {name}")
        return round(sum(float(self._samples[it]) for it in series if label in it))


def record(binary: Path, folder: Path, scale: int) -> None:
    """Writes a subfolder for the idle window and for each load, with a profile for each of `ROLES`."""
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="instructions-")))
        recorder = Recorder(stack, binary, work)
        for load in LOADS:
            print(f"{binary}: {load.name}", file=sys.stderr)
            recorder.record_load(load.arguments, load.operations_min * scale, folder / load.name)
        recorder.record_idle(folder / IDLE)


class Recorder:
    """A cluster whose clients all call one follower, so that each node has one of `ROLES`."""

    def __init__(self, stack: ExitStack, binary: Path, work: Path) -> None:
        cluster = Cluster(stack, binary, work, ["founder", "app"])
        nodes = [cluster.create_node(name) for name in ("n1", "n2", "n3")]
        clock = SlowClock(work)
        for node in nodes:
            node.launcher = ("env", f"GLIBC_TUNABLES={NO_REP}", f"LD_PRELOAD={clock.library}", *LAUNCHER)
        cluster.start(*nodes)
        members = " ".join(f"--member {node.name}={node.peer}" for node in nodes)
        created = cluster.client(*nodes).call(f"operator init {members} --domain eu --shares-out shares")
        cluster.set_identity(created["domain_id"], created["audit_verifier_key"])
        leader_name = cluster.wait_until_open(*nodes)["leader"]
        leader, deciding, storing = sorted(nodes, key=lambda node: node.name != leader_name)
        self._nodes = (deciding, leader, storing)
        cluster.client(deciding).call("principal create app --role key-administrator --role key-user")
        # With its usual timeouts, a client on a busy machine would give up each handshake.
        self._client = cluster.client(deciding).as_principal("app").with_env(LD_PRELOAD=str(clock.library))
        self._term = Metrics(leader).total(TERM)
        clock.begin()
        self._command("instrumentation on")

    def record_idle(self, folder: Path) -> None:
        def rest() -> None:
            for _ in range(IDLE_POLLS):
                self._poll()

        self._record_window(rest, folder)

    def record_load(self, arguments: str, operations: int, folder: Path) -> None:
        words = ["bench", *arguments.split(), "--seconds", "3600", "--timeout", str(DEADLINE_SECS)]
        client = self._client
        with processes.start([client.binary, *words], client.cwd, client.env) as bench:
            self._run_load(bench, WARM_UP_OPERATIONS)
            self._record_window(lambda: self._run_load(bench, operations), folder)

    def _run_load(self, bench: subprocess.Popen[bytes], operations: int) -> None:
        """Lets at least `operations` commit, and waits until the cluster is at rest."""
        counts = [self._poll()[0].total(COMMITTED)]

        def is_enough() -> bool:
            if bench.poll() is not None:
                raise HarnessError(f"`conclave bench` has ended: {bench.communicate()[1].decode()}")
            return self._poll()[0].total(COMMITTED) >= counts[0] + operations

        def is_at_rest() -> bool:
            metrics = self._poll()
            previous, counts[:] = counts[:], [it.total(COMMITTED) for it in metrics]
            return counts == previous and len(set(counts)) == 1 and not any(it.total(INDEX_LAG) for it in metrics)

        bench.send_signal(signal.SIGCONT)
        wait_for(f"{operations} operations", is_enough, DEADLINE_SECS + operations / 10, pause_secs=0)
        bench.send_signal(signal.SIGSTOP)
        wait_for("the cluster to rest", is_at_rest, pause_secs=0)

    def _record_window(self, work: Callable[[], None], folder: Path) -> None:
        before = Metrics(self._nodes[0])
        self._command("zero")
        began = time.monotonic()
        work()
        seconds = time.monotonic() - began
        self._command("dump")
        after = Metrics(self._nodes[0])

        def growth(name: str, label: str = "") -> int:
            return after.total(name, label) - before.total(name, label)

        if after.total(TERM) != self._term or any(map(growth, RETRIES)):
            raise HarnessError("an election or a retry has spoiled the counts; run again on a quieter machine")
        operations = growth(REQUESTS, 'outcome="success"')
        if not operations == growth(REQUESTS) == growth(COMMITTED):
            raise HarnessError(f"{growth(REQUESTS)} requests, {operations} successes and {growth(COMMITTED)} commits")
        folder.mkdir(parents=True, exist_ok=True)
        for role, node in zip(ROLES, self._nodes, strict=True):
            [dump] = node.folder.glob("profile.*")
            (folder / role).write_bytes(dump.read_bytes())
            dump.unlink()
        Window(seconds, operations, growth(RAFT_ENTRIES), growth(INDEXED)).save(folder)

    def _poll(self) -> list[Metrics]:
        time.sleep(POLL_SECS)
        return [Metrics(node) for node in self._nodes]

    def _command(self, command: str) -> None:
        """Sends a command to each callgrind. A node forbids ptrace, so callgrind reads commands only while it runs."""
        with ExitStack() as stack:
            argv = ["vgdb", "--vgdb-prefix=vgdb", "--max-invoke-ms=0", *command.split()]
            senders = [stack.enter_context(processes.start(argv, node.folder)) for node in self._nodes]

            def is_done() -> bool:
                waiting = [node for node, vgdb in zip(self._nodes, senders, strict=True) if vgdb.poll() is None]
                for node in waiting:
                    Metrics(node)
                return not waiting

            wait_for(f"vgdb {command}", is_done, pause_secs=POLL_SECS / 2)
            for vgdb in senders:
                output = vgdb.communicate()
                if vgdb.returncode != 0:
                    raise HarnessError(f"vgdb {command}: {b' '.join(output).decode()}")
