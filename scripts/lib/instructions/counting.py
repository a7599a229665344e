"""Turns the profiles of a node into counts for one operation.

The unit is the *task*: a thread, or all tokio tasks that run the same future. A task never runs on two cores at once.
tokio compiles its `poll` once for each type of future, so a task is found however much of it is inlined.
"""

import re
import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from lib.harness.waiting import HarnessError
from lib.instructions.profile import Function, Profile, demangle
from lib.instructions.recording import ENCRYPT, IDLE, LOADS, ROLES, SINGLE, Window


@dataclass(frozen=True)
class Stage:
    """A task through which every operation passes, and of which a node has only one."""

    title: str
    # A function that only this task calls.
    function: str
    roles: tuple[str, ...] = ROLES


INDEX = Stage("audit index", r"conclave_audit::index::indexer::Indexer::step$")
STAGES = (
    Stage("proposer", r"conclave_replica::proposer::batcher::Batcher<T>::next_proposal$", ("deciding",)),
    Stage("Raft core", r"openraft::core::raft_core::RaftCore<.*>::run_engine_commands::"),
    Stage("replication, both followers", r"openraft::replication::ReplicationCore<.*>::notify_progress::", ("leader",)),
    Stage("connection from the leader", r"conclave_transport::listener::serve::", ("storing",)),
    Stage("check of new entries", r"conclave_replica::service::append::append_from_proto$", ("deciding", "storing")),
    Stage("log writer", r"conclave_replica::log::writer::Writer::write$"),
    Stage("apply, with the audit segments", r"conclave_replica::state_machine::apply::AppliedState::apply$"),
    INDEX,
)
TASK = r"^tokio::runtime::task::raw::poll$|^conclave_replica::log::writer::Writer::run$"
# The start of a connection: the TLS handshake, and the proofs of peers.
HANDSHAKE = (
    r"^conclave_pki::tls::expired::watch_for_expired$",
    r"^<tonic::.*::Connector<C> as .*>::call::",
    r"Credentials::exchange_proofs::",
)
# The compression functions of AWS-LC and of the crate `sha2`.
SHA256 = r"sha256_block_data_order_(avx|ssse3|nohw)|^sha2::sha256::(soft::.*compress|compress256)$"
SHA256_BLOCK_BYTES = 64
# In a compression function, the straight code for a block is longer than this, and the code for a call is shorter.
BLOCK_CODE_INSTRUCTIONS_MIN = 200
# A task counts as background unless a load multiplies its instructions per second by this factor.
BUSY_FACTOR = 2
# The runtime's scheduler, and the other threads.
OUTSIDE_TASKS = "outside tasks"

INSTRUCTIONS, SHA256_INSTRUCTIONS, HASHED_BYTES = "instructions", "of these in SHA-256", "bytes hashed with SHA-256"
BACKGROUND = "background, left out"
# A count for each of the names above, and for the title of each stage.
Counts = dict[str, float]


def check_symbols(binary: Path) -> None:
    """Fails before a long run, if the binary lacks a function that the counts rely on."""
    listing = subprocess.run(["nm", "--just-symbols", binary], capture_output=True, text=True, check=False).stdout
    names = "\n".join(demangle(listing.splitlines()))
    for pattern in (*TASK.split("|"), *HANDSHAKE, SHA256, *(stage.function for stage in STAGES)):
        if not re.search(pattern, names, re.MULTILINE):
            raise HarnessError(f"{binary} has no function like {pattern}: it is stripped, or {__file__} is outdated")


def count_role(folder: Path, role: str) -> dict[str, Counts]:
    """The counts for an operation of each load, converted to the load's size of a Raft entry."""
    idle = Tasks(folder / IDLE, role)
    loaded = {load: Tasks(folder / load.name, role) for load in LOADS}
    measured = {load: tasks.count_operation(idle) for load, tasks in loaded.items()}
    entries = {load: tasks.window.raft_entries / tasks.window.operations for load, tasks in loaded.items()}
    # An Encrypt costs `a + b × entries`, and two loads with different entries give `b`.
    span = entries[SINGLE] - entries[ENCRYPT]
    result = {}
    for load, counts in measured.items():
        missing_entries = 1 / load.entry_size - entries[load]
        converted = {
            name: count + (measured[SINGLE][name] - measured[ENCRYPT][name]) / span * missing_entries
            for name, count in counts.items()
        }
        # One client does not fill a block of the index.
        index = loaded[ENCRYPT if load is SINGLE else load].count_indexed_entry()
        converted[INSTRUCTIONS] += index
        result[load.name] = converted | {INDEX.title: index, BACKGROUND: counts[BACKGROUND]}
    return result


class Tasks:
    """The profile of one node in one window, by the symbol of each task, without handshakes."""

    def __init__(self, folder: Path, role: str) -> None:
        self.window = Window.load(folder)
        self._path = folder / role
        self._role = role
        self._profile = Profile(self._path)
        self._tasks = set(self._profile.find(re.compile(TASK)))
        self.instructions: Counter[str] = Counter()
        for task in self._tasks:
            self.instructions[task.symbol] += task.inclusive
        self.instructions[OUTSIDE_TASKS] = self._profile.total - self.instructions.total()
        if self.instructions[OUTSIDE_TASKS] < 0:
            raise HarnessError(f"{self._path}: one task runs inside another")
        handshakes = self._profile.find(re.compile("|".join(HANDSHAKE)))
        for function in handshakes:
            for caller, instructions in function.callers.items():
                self.instructions[self._task_of(caller)] -= 0 if caller in handshakes else instructions
        self.sha256_instructions: Counter[str] = Counter()
        self.hashed_bytes: Counter[str] = Counter()
        self._count_sha256({it.symbol for it in handshakes})

    def count_operation(self, idle: "Tasks") -> Counts:
        """Leaves out the audit index and the background tasks, and subtracts the idle work of the busy tasks."""
        share = self.window.seconds / idle.window.seconds
        index = self._find_task(INDEX) if self.window.indexed else None
        busy = {
            task
            for task, instructions in self.instructions.items()
            if instructions > BUSY_FACTOR * share * idle.instructions[task]
        }
        stages = {it.title: self._find_task(it) for it in STAGES if self._role in it.roles and it is not INDEX}
        busy = (busy | {OUTSIDE_TASKS, *stages.values()}) - {index}

        def net(loaded: Counter[str], at_rest: Counter[str], tasks: set[str]) -> float:
            return sum(loaded[it] - share * at_rest[it] for it in tasks) / self.window.operations

        total = net(self.instructions, idle.instructions, busy)
        without_index = self._profile.total - (self.instructions[index] if index else 0)
        return {
            INSTRUCTIONS: total,
            SHA256_INSTRUCTIONS: net(self.sha256_instructions, idle.sha256_instructions, busy),
            HASHED_BYTES: net(self.hashed_bytes, idle.hashed_bytes, busy),
            BACKGROUND: without_index / self.window.operations - total,
        } | {title: net(self.instructions, idle.instructions, {task}) for title, task in stages.items()}

    def count_indexed_entry(self) -> float:
        return self.instructions[self._find_task(INDEX)] / self.window.indexed

    def _count_sha256(self, handshakes: set[str]) -> None:
        tasks = {it.symbol for it in self._tasks}
        for function in self._profile.find(re.compile(SHA256)):
            callers = function.symbol.split("'")[1:]
            if not callers:
                raise HarnessError(f"{self._path} lacks the callers of {function.name}")
            if handshakes.isdisjoint(callers):
                task = next((it for it in callers if it in tasks), OUTSIDE_TASKS)
                self.sha256_instructions[task] += function.own
                self.hashed_bytes[task] += count_blocks(function) * SHA256_BLOCK_BYTES

    def _find_task(self, stage: Stage) -> str:
        functions = self._profile.find(re.compile(stage.function))
        task = self._task_of(max(functions, key=lambda it: it.inclusive)) if functions else OUTSIDE_TASKS
        if task == OUTSIDE_TASKS:
            raise HarnessError(f"{self._path}: no task has run {stage.function}; update {__file__}")
        return task

    def _task_of(self, function: Function) -> str:
        """Follows the most expensive calls upwards."""
        visited = set()
        while function not in self._tasks:
            visited.add(function)
            callers = [caller for caller, _ in function.callers.most_common() if caller not in visited]
            if not callers:
                return OUTSIDE_TASKS
            function = callers[0]
        return function.symbol


def count_blocks(function: Function) -> int:
    """Of the long pieces of code in a compression function, the one that has run least often ran once a block."""
    counts = [count for count, length in function.executions.items() if length > BLOCK_CODE_INSTRUCTIONS_MIN]
    if not counts and function.own > BLOCK_CODE_INSTRUCTIONS_MIN * sum(it.calls[function] for it in function.callers):
        raise HarnessError(f"cannot count the blocks of {function.name}")
    return min(counts, default=0)
