"""Measures the mode `follow` of the key journal, on three nodes with SeaweedFS as their repository.

The time until a change is saved runs from its audit entry to the entry SaveKeys that confirms its log index, in cluster
time. Fails if the 99th percentile reaches 2 s, or if Encrypt keeps less than 0.97 of its rate, as the median over
pairs of runs.

The speed of a shared machine varies far more than that from one second to the next. So two clusters with the same
number of keys take turns of 100 ms, one in each mode, and they swap their modes after half of the pairs.
"""

import argparse
import json
import math
import os
import random
import signal
import statistics
import subprocess
import sys
import time
from collections import deque
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from integrations import sandbox
from integrations.harness.cluster import Cluster, audit, conclave
from integrations.tests.support import backup_store
from integrations.tests.support.backup_store import BackupStore, wait_until_saved

from lib.harness.growing import GrowingCluster, running
from lib.harness.waiting import wait_for

P99_MS_MAX = 2000
RATIO_MIN = 0.97
ENTRIES_MAX = 1_000_000
# Not a divisor of a second, so that the versions meet every phase of the leader's loop.
SINGLE_PAUSE_SECS = 0.037
RUN_SECS = 2
TURN_SECS = 0.1


def launch() -> None:
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/key-journal", description=__doc__)
    parser.add_argument("--single", type=int, default=100, help="keys that are created and rotated one at a time")
    parser.add_argument("--burst", type=int, default=10_000, help="the least number of keys in the burst")
    parser.add_argument("--rounds", type=int, default=20, help="runs of Encrypt in each mode")
    parser.add_argument("--clients", type=int, default=32, choices=range(1, 257), metavar="1..256")
    settings = vars(parser.parse_args())
    if not (1 <= settings["single"] <= 10_000 and 1 <= settings["burst"] <= 50_000 and 3 <= settings["rounds"] <= 99):
        parser.error("give 1 to 10000 single keys, a burst of 1 to 50000, and 3 to 99 rounds")
    sandbox.run_benchmark(__spec__.name, settings, ["weed"])


def main() -> None:
    settings = json.loads(Path("settings.json").read_text())
    clients = f"--clients {settings['clients']}"
    BackupStore()
    cluster = Cluster(sections=backup_store.SECTION)
    conclave("backup journal set follow")
    wait_until_saved(cluster)

    keys = []
    for _ in range(settings["single"]):
        keys.append(conclave("key create")["arn"])
        time.sleep(SINGLE_PAUSE_SECS)
    for key in keys:
        conclave(f"key rotate {key}")
        time.sleep(SINGLE_PAUSE_SECS)
    created = 0.0
    wait_until_saved(cluster)
    while created < settings["burst"]:
        created += bench(f"--op create-key {clients}") * RUN_SECS
    wait_until_saved(cluster)
    delays = read_delays_ms()
    parts = {"one at a time": delays[: 2 * len(keys)], "burst": delays[2 * len(keys) :]}

    print(f"Three nodes and SeaweedFS on {os.cpu_count()} cores.\n")
    print("| new versions | count | saved after, p50, ms | p99, ms | longest, ms |\n|---|---:|---:|---:|---:|")
    misses = []
    for name, part in parts.items():
        p50, p99, longest = (sorted(part)[math.ceil(share * len(part)) - 1] for share in (0.5, 0.99, 1))
        print(f"| {name} | {len(part):,} | {p50:,} | {p99:,} | {longest:,} |")
        if p99 >= P99_MS_MAX:
            misses.append(name)

    for node in cluster.nodes:
        cluster.kill(node)
    rates = compare_modes(clients, settings["burst"], settings["rounds"])
    print("\n| mode | Encrypts/s, median | slowest run | fastest run |\n|---|---:|---:|---:|")
    for mode, runs in rates.items():
        print(f"| {mode} | {statistics.median(runs):,.0f} | {min(runs):,.0f} | {max(runs):,.0f} |")
    low, ratio, high = statistics.quantiles(on / off for on, off in zip(rates["follow"], rates["off"], strict=True))
    print(f"\nfollow against off: {ratio:.3f}, with the quartiles {low:.3f} and {high:.3f}")
    if ratio < RATIO_MIN:
        misses.append("the rate of Encrypt")
    if misses:
        sys.exit("Beyond the limit: " + "; ".join(misses))


def compare_modes(clients: str, keys: int, rounds: int) -> dict[str, list[float]]:
    """The rates of Encrypt in each mode. They are halved, because each cluster runs for half of the time."""
    rates: dict[str, list[float]] = {"follow": [], "off": []}
    with ExitStack() as stack:
        pair = []
        for name in ("one", "other"):
            Path(f"{name}.toml").write_text(f'[backup]\nto = "{backup_store.LOCATION}-{name}"\n')
            cluster = stack.enter_context(running(Path("bin/conclave").resolve(), f"--node-config {name}.toml"))
            cluster.json("key create --alias hot")
            while cluster.size() < keys:
                cluster.json(f"bench --op create-key {clients} --seconds 1")
            pair.append(cluster)
        for half in (rounds // 2, rounds - rounds // 2):
            pair.reverse()
            pair[0].json("backup journal set follow")
            pair[1].json("backup journal set off")
            wait_for("the first backup", lambda: pair[0].json("backup journal status")["all_saved"], 120)
            for _ in range(half):
                for mode, rate in zip(rates, encrypt_in_turns(pair, clients), strict=True):
                    rates[mode].append(rate)
    return rates


def encrypt_in_turns(pair: list[GrowingCluster], clients: str) -> list[float]:
    def signal_all(pids: list[int], number: int) -> None:
        for pid in pids:
            os.kill(pid, number)

    line = f"bench hot {clients} --seconds {2 * RUN_SECS} --output json".split()
    loads = [subprocess.Popen([it.conclave, *line], env=it.env, stdout=subprocess.PIPE) for it in pair]
    turns = random.sample([[node.pid for node in cluster.nodes] for cluster in pair], 2)
    try:
        while any(load.poll() is None for load in loads):
            turns.reverse()
            signal_all(turns[0], signal.SIGSTOP)
            signal_all(turns[1], signal.SIGCONT)
            time.sleep(TURN_SECS)
    finally:
        signal_all(turns[0], signal.SIGCONT)
    results = [json.loads(load.communicate()[0]) for load in loads]
    assert not any(result["errors"] for result in results), results
    return [result["ops_per_second"] for result in results]


def bench(arguments: str) -> float:
    result = conclave(f"bench {arguments} --seconds {RUN_SECS}")
    assert not result["errors"], result
    return float(result["ops_per_second"])


def read_delays_ms() -> list[int]:
    """The time until each new version was saved, in the order of their creation."""
    entries = []
    for action in ("CreateKey", "RotateKeyOnDemand", "SaveKeys"):
        entries += audit(f"--action {action} --outcome success --limit {ENTRIES_MAX} --timeout 300")
    waiting: deque[Any] = deque()
    delays = []
    for entry in sorted(entries, key=lambda entry: entry["index"]):
        if entry["action"] != "SaveKeys":
            waiting.append(entry)
            continue
        saved_index = next(int(pair["value"]) for pair in entry["parameters"] if pair["name"] == "LogIndex")
        while waiting and waiting[0]["log_index"] <= saved_index:
            delays.append(entry["time_ms"] - waiting.popleft()["time_ms"])
    assert not waiting, f"{len(waiting)} changes were never confirmed"
    return delays


if __name__ == "__main__":
    launch()
