"""Measures the audit archive, on three nodes with SeaweedFS. Takes about 40 minutes, and 6 GB in TMPDIR.

Goes on after a missed limit, and fails at the end. The limits are:

- At half of the highest rate of single Encrypts, the archive lags by at most three segments, and a node has at most
  two windows. The load pauses whenever it is ahead of that rate, so it comes in bursts of a fraction of a second.
- With the larger history, a node's disk and memory, a join, a backup and a restore cost at most 1.2 times as much.
  Each history has its own cluster, and the two take turns, because the speed of a shared machine drifts. Both sizes
  are rounded, so that the newest segment is a quarter full. The nodes never restart.
- `audit usage` is at least 20 times as fast as on a third cluster, whose nodes hold the whole log.

A smoke run also needs a release build, and is too small to meet the limits:

    --entries 1,1 --window-gib 0.01 --seconds 5 --backlog 48000 --baseline 1000 --rounds 1 --clients 16
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import Popen

from integrations import sandbox
from integrations.tests.support.backup_store import ARCHIVE, BUCKET, BackupStore, archive_sections

from lib.harness import processes
from lib.harness.benchmark import Report, say, two_sizes
from lib.harness.client import Json
from lib.harness.growing import GrowingCluster, Node, Row, medians, milliseconds_since, running
from lib.harness.waiting import wait_for

RATIO_MAX = 1.2
SPEEDUP_MIN = 20
LAG_SEGMENTS_MAX = 3
WINDOWS_MAX = 2
# The part of the intended rate that the steady load must reach.
PACE_MIN = 0.98
MIB = 1 << 20
SEGMENT_BYTES = 16 * MIB
# With this much in the newest segment, the default window has three full ones, however late the last trim was.
NEWEST_BYTES = 4 * MIB
FLAGS = "--snapshot-entries 1000"
BATCHES = "--clients 4 --batch 1000"
PEAK_SECS = 5
POLL_SECS = 0.05
PACE_SECS = 0.2
WAIT_SECS_MAX = 600
LOAD_SECS_MAX = 1_800
# The allocator may return free memory after a second.
REST_SECS = 3


def launch() -> None:
    parser = argparse.ArgumentParser(
        prog="scripts/benchmarks/audit-archive", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--entries", type=two_sizes, default=[300_000, 3_000_000], metavar="SMALL,LARGE")
    parser.add_argument("--window-gib", type=float, default=0.06, help="audit.local_gib; SMALL entries must exceed it")
    parser.add_argument("--clients", type=int, nargs="+", default=[64, 128, 256], help="tried for the highest rate")
    parser.add_argument("--seconds", type=int, default=600, help="the duration of the steady load")
    parser.add_argument("--backlog", type=int, default=400_000, help="entries that arrive while the store hangs")
    parser.add_argument("--baseline", type=int, help="entries of the cluster without an archive; by default, LARGE")
    parser.add_argument("--rounds", type=int, default=5, help="runs for each median")
    settings = parser.parse_args()
    if min(*settings.entries, settings.seconds, settings.backlog, settings.baseline or 1, settings.rounds) < 1:
        parser.error("all numbers must be positive")
    sandbox.run_benchmark(__spec__.name, vars(settings), ["weed"])


def main() -> None:
    settings = argparse.Namespace(**json.loads(Path("settings.json").read_text()))
    binary = Path("bin/conclave").resolve()
    store = BackupStore()
    report = Report()

    @contextmanager
    def start(suffix: str) -> Iterator[Benchmark]:
        Path(f"sections{suffix}.toml").write_text(archive_sections(settings.window_gib, suffix))
        with running(binary, f"{FLAGS} --node-config sections{suffix}.toml") as cluster:
            cluster.json("key create --alias hot")
            yield Benchmark(cluster, suffix, store, settings, report)

    print(f"Three nodes and SeaweedFS on {os.cpu_count()} cores, with a window of {settings.window_gib} GiB.")
    with start("") as old:
        old.grow_old()
        with start("-young") as young:
            young.grow_young()
            old.compare_costs(young)
        usage_ms = old.measure_usage()
    with running(binary, FLAGS) as cluster:
        old.compare_usage(cluster, usage_ms)
    report.finish()


@dataclass
class Benchmark:
    """A cluster with an archive."""

    cluster: GrowingCluster
    # Ends the names of its locations in the bucket.
    suffix: str
    store: BackupStore
    settings: argparse.Namespace
    report: Report
    # The entries and the costs right after the cluster was filled.
    size: int = 0
    costs: Row = field(default_factory=dict)

    @property
    def window_bytes(self) -> float:
        return float(self.settings.window_gib * 1024 * MIB)

    def grow_old(self) -> None:
        """Puts at least the larger number of entries into the archive, and measures its rates on the way."""
        self.report.begin_table("the archive", "measured")
        clients, peak = self.find_peak()
        self.report.show(f"highest rate of single Encrypts, with {clients} clients, 1/s", peak)
        self.keep_pace(clients, peak / 2)
        self.catch_up()
        self.fill(int(self.settings.entries[1] * self.entry_bytes() / SEGMENT_BYTES) + 1)
        archived = self.cluster.json("audit status")["targets"][0]["acknowledged"]
        for folder in ("entries/", "summaries/"):
            stored_bytes = sum(self.store.archive_sizes(folder).values())
            self.report.show(f"compressed bytes per entry in `{folder}`", f"{stored_bytes / archived:.2f}")

    def grow_young(self) -> None:
        """Serves as many clients as the old cluster, and at most the smaller number of entries."""
        self.find_peak()
        self.fill(int((self.settings.entries[0] * self.entry_bytes() - NEWEST_BYTES) / SEGMENT_BYTES))
        self.report.check("the smaller history exceeds the window", self.cluster.json("audit status")["first"] > 0)

    def compare_costs(self, young: "Benchmark") -> None:
        for measure in (Benchmark.back_up_and_restore, Benchmark.join):
            turns: list[tuple[Benchmark, list[Row]]] = [(young, []), (self, [])]
            for _ in range(self.settings.rounds):
                for side, rows in turns:
                    rows.append(measure(side))
                    say(f"at {side.size:,} entries: {describe(rows[-1])}")
                turns.reverse()
            for side, rows in turns:
                side.costs |= medians(rows)
        self.report.begin_table("cost", f"{young.size:,} entries", f"{self.size:,} entries", "ratio")
        for name, cost in self.costs.items():
            ratio = cost / young.costs[name]
            self.report.show(name, young.costs[name], cost, f"{ratio:.2f}", is_met=ratio <= RATIO_MAX)

    def find_peak(self) -> tuple[int, float]:
        rates = {}
        for clients in self.settings.clients:
            result = self.cluster.json(f"bench hot --size 16 --clients {clients} --seconds {PEAK_SECS}")
            self.report.check(f"no errors with {clients} clients", not result["errors"])
            rates[clients] = result["ops_per_second"]
        best = max(rates, key=rates.__getitem__)
        return best, rates[best]

    def keep_pace(self, clients: int, rate: float) -> None:
        say(f"sending {rate:,.0f} Encrypts a second for {self.settings.seconds} s")
        node = self.cluster.nodes[0]
        lag_max = LAG_SEGMENTS_MAX * SEGMENT_BYTES / self.entry_bytes()
        first = self.cluster.size()
        sent = lag = local_bytes = 0
        with start_load(self.cluster, f"--clients {clients}") as load:
            began = time.monotonic()
            while (elapsed := time.monotonic() - began) < self.settings.seconds:
                load.send_signal(signal.SIGSTOP if sent > rate * (elapsed + PACE_SECS) else signal.SIGCONT)
                time.sleep(PACE_SECS)
                lag = max(lag, self.cluster.read_metric(node, "conclave_audit_shipping_lag_entries"))
                local_bytes = max(local_bytes, self.local_bytes())
                sent = self.cluster.read_metric(node, "conclave_audit_size_entries") - first
        self.report.show(
            f"steady rate for {elapsed:.0f} s, 1/s", sent / elapsed, is_met=sent / elapsed >= PACE_MIN * rate
        )
        self.report.show("longest lag at that rate, entries", lag, is_met=lag <= lag_max)
        is_bounded = local_bytes <= WINDOWS_MAX * self.window_bytes
        self.report.show("largest log on a node at that rate, MiB", local_bytes / MIB, is_met=is_bounded)

    def catch_up(self) -> None:
        self.wait_for_archive()
        before = self.cluster.json("audit status")
        end = self.position() + self.settings.backlog * self.entry_bytes()
        with self.store.hanging():
            self.load_until(BATCHES, end)
        began = time.monotonic()
        self.wait_for_archive()
        seconds = time.monotonic() - began
        entries = self.cluster.json("audit status")["targets"][0]["acknowledged"] - before["targets"][0]["acknowledged"]
        self.report.show(f"archiving and trimming a backlog of {entries:,} entries, 1/s", entries / seconds)

    def fill(self, segments: int) -> None:
        """Fills at least so many segments and a quarter, and measures the disks and the memory."""
        end = segments * SEGMENT_BYTES + NEWEST_BYTES
        while end - MIB < self.position():
            end += SEGMENT_BYTES
        say(f"filling the history to {end / MIB:,.0f} MiB")
        self.load_until(BATCHES, end - 3 * MIB)
        self.wait_for_archive()
        # Single requests push the large batches out of the Raft log, which keeps the entries of three snapshots.
        self.load_until("--clients 1", end)
        self.wait_for_archive()
        self.size = self.cluster.size()
        self.costs = self.measure_space()

    def load_until(self, flags: str, position: float) -> None:
        with start_load(self.cluster, flags) as load:
            processes.wait_while_running(
                "the load", load, Path("load.log"), lambda: self.position() >= position, LOAD_SECS_MAX, POLL_SECS
            )

    def wait_for_archive(self) -> None:
        """Waits until the archive has all full segments, and all nodes have trimmed their logs."""
        wait_for("a trim", lambda: self.local_bytes() <= self.window_bytes or self.has_one_segment(), WAIT_SECS_MAX)
        lag_max = (self.position() % SEGMENT_BYTES + SEGMENT_BYTES / 4) / self.entry_bytes()
        wait_for("the archive", lambda: self.cluster.json("audit status")["targets"][0]["lag"] < lag_max, WAIT_SECS_MAX)

    def measure_space(self) -> Row:
        cluster = self.cluster
        wait_for_index(cluster)
        time.sleep(REST_SECS)
        leader = cluster.json("status")["leader"]
        memory = {node.name: node.memory_mib("RssAnon") for node in cluster.nodes}
        costs = {
            "data directory, MiB": statistics.median(disk_mib(node, "data/**/*") for node in cluster.nodes),
            "of that, the audit log and its index, MiB": disk_mib(cluster.nodes[0], "data/domains/*/audit*/*"),
            "anonymous memory of the leader, MiB": memory.pop(leader),
            "anonymous memory of a follower, MiB": statistics.median(memory.values()),
        }
        say(f"at {cluster.size():,} entries, led by {leader}: {describe(costs)}")
        return costs

    def back_up_and_restore(self) -> Row:
        """The repository is empty. The restored node has no archive, so that it adds no second history."""
        cluster = self.cluster
        node = cluster.configure_node()
        location = f"s3://{BUCKET}/{node.name}{self.suffix}"
        began = time.monotonic()
        cluster.json(f"backup create --to {location}")
        row = {"a full backup, ms": milliseconds_since(began)}
        began = time.monotonic()
        cluster.restore(node, location)
        row["a restore, until the node serves, ms"] = milliseconds_since(began)
        cluster.kill(node)
        shutil.rmtree(node.folder)
        return row

    def join(self) -> Row:
        cluster = self.cluster
        with cluster.empty_node(archive_sections(self.settings.window_gib, self.suffix)) as node:
            began = time.monotonic()
            cluster.json(f"--timeout {WAIT_SECS_MAX} node add {node.name}={node.peer} {cluster.shares}")
            cluster.repeat("encrypt hot", at=node.api)
            missing = "conclave_audit_missing_entries"
            wait_for("the window", lambda: not cluster.read_metric(node, missing), WAIT_SECS_MAX, POLL_SECS)
            return {"a join, until the node has the whole window, ms": milliseconds_since(began)}

    def measure_usage(self) -> float:
        flags = f"--audit-archive {ARCHIVE}"
        runs = [time_usage(self.cluster, flags) for _ in range(self.settings.rounds)]
        usage_ms = statistics.median(ms for ms, _ in runs)
        before = self.cluster.size()
        rows = self.cluster.json(f"audit usage {flags}")["rows"]
        self.report.check("usage counts each entry once", before <= count_entries(rows) <= self.cluster.size())
        self.report.check("usage of the key counts each Encrypt", runs[0][1] == count_entries(rows, "Encrypt"))
        self.report.begin_table("`audit usage` of one key", "measured")
        self.report.show(f"{runs[0][1]:,} Encrypts with the archive, ms", usage_ms)
        return usage_ms

    def compare_usage(self, baseline: GrowingCluster, usage_ms: float) -> None:
        baseline.json("key create --alias hot")
        baseline.fill(self.settings.baseline or self.size)
        wait_for_index(baseline)
        baseline_ms, encrypts = time_usage(baseline)
        self.report.show(f"{encrypts:,} Encrypts on nodes without an archive, one run, ms", baseline_ms)
        scale = self.size / baseline.size()
        speedup = baseline_ms * scale / usage_ms
        name = f"times as fast, with that run scaled by {scale:.2f} to the same size"
        self.report.show(name, f"{speedup:.1f}", is_met=speedup >= SPEEDUP_MIN)

    def position(self) -> int:
        """The bytes of the whole history, with the trimmed segments."""
        number, size = max(segment_sizes(self.cluster.nodes[0]).items())
        return (number - 1) * SEGMENT_BYTES + size

    def entry_bytes(self) -> float:
        return self.position() / self.cluster.size()

    def local_bytes(self) -> int:
        return max(sum(segment_sizes(node).values()) for node in self.cluster.nodes)

    def has_one_segment(self) -> bool:
        return all(len(segment_sizes(node)) == 1 for node in self.cluster.nodes)


@contextmanager
def start_load(cluster: GrowingCluster, flags: str) -> Iterator[Popen[bytes]]:
    """Encrypts until the end of the block."""
    command = [cluster.conclave, *f"bench hot --size 16 --seconds {LOAD_SECS_MAX} {flags}".split()]
    with open("load.log", "wb") as log, processes.start(command, Path.cwd(), cluster.env, log) as load:
        yield load


def wait_for_index(cluster: GrowingCluster) -> None:
    wait_for("the index", lambda: not any(map(cluster.index_lag, cluster.nodes)))


def time_usage(cluster: GrowingCluster, flags: str = "") -> tuple[float, int]:
    """Returns the milliseconds, and the number of Encrypts."""
    began = time.monotonic()
    rows = cluster.json(f"audit usage hot {flags}")["rows"]
    return milliseconds_since(began), count_entries(rows, "Encrypt")


def count_entries(rows: list[Json], action: str | None = None) -> int:
    return sum(row["count"] + row["repeats"] for row in rows if action in (None, row["action"]))


def stat_files(node: Node, pattern: str) -> dict[Path, os.stat_result]:
    """Leaves out the files that the node deletes meanwhile."""
    files = {}
    for file in node.folder.glob(pattern):
        with suppress(FileNotFoundError):
            files[file] = file.stat()
    return files


def segment_sizes(node: Node) -> dict[int, int]:
    return {int(file.stem, 16): it.st_size for file, it in stat_files(node, "data/domains/*/audit/*.seg").items()}


def disk_mib(node: Node, pattern: str) -> float:
    return sum(it.st_blocks for it in stat_files(node, pattern).values()) * 512 / MIB


def describe(row: Row) -> str:
    return "; ".join(f"{name}: {value:,.0f}" for name, value in row.items())


if __name__ == "__main__":
    launch()
