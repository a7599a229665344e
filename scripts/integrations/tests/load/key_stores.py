"""Measures Encrypt with a key that needs SoftHSM, and with an ordinary key while the token hangs under load.

The loads take turns on one cluster of three nodes, and all clients are the same principal. Each ratio is the median of
the rounds. Fails if a key of the store has less than 0.5 of an ordinary key's rate, or if the hanging token leaves an
ordinary key less than 0.9 of its rate.
"""

import argparse
import json
from datetime import UTC, datetime
from pathlib import Path
from statistics import median

from integrations import sandbox
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import Server, attempt, wait_for
from integrations.tests.support.key_store import hanging_token

from lib.harness.benchmark import Report

CLIENTS = 64
STORE_KEY = "alias/hsm-example"
ORDINARY_KEY = "alias/ordinary"
STORE_RATIO_MIN = 0.5
HANGING_RATIO_MIN = 0.9


def launch() -> None:
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/key-stores", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, choices=range(1, 21), metavar="1..20")
    parser.add_argument("--seconds", type=int, default=5, choices=range(1, 31), metavar="1..30", help="of each run")
    sandbox.run_benchmark(__spec__.name, vars(parser.parse_args()))


def main() -> None:
    settings = json.loads(Path("settings.json").read_text())
    seconds = settings["seconds"]
    Cluster("--key-store")
    conclave(f"key create --alias {ORDINARY_KEY}")
    # Each pair has a rate, and that of an ordinary key just before or after it.
    with_store, beside_hang = [], []
    for _ in range(settings["rounds"]):
        wait_for("the store", lambda: not has_errors(STORE_KEY))
        store_rate = measure(STORE_KEY, seconds)
        ordinary_rate = measure(ORDINARY_KEY, seconds)
        with_store.append((store_rate, ordinary_rate))
        beside_hang.append((measure_beside_hang(seconds), ordinary_rate))

    report = Report()
    report.begin_table(f"Encrypt, {CLIENTS} clients", "per s", "ordinary key, per s", "ratio", "limit")
    for name, pairs, limit in (
        ("a key of the store", with_store, STORE_RATIO_MIN),
        (f"an ordinary key, while {CLIENTS} more clients ask a hanging token", beside_hang, HANGING_RATIO_MIN),
    ):
        ratio = median(rate / ordinary for rate, ordinary in pairs)
        report.show(name, *map(median, zip(*pairs, strict=True)), f"{ratio:.2f}", f"{limit}", is_met=ratio >= limit)
    report.finish()


def bench_command(key: str, seconds: int) -> str:
    return f"bench {key} --clients {CLIENTS} --seconds {seconds}"


def measure(key: str, seconds: int) -> float:
    result = conclave(bench_command(key, seconds))
    assert not result["errors"], result
    return float(result["ops_per_second"])


def has_errors(key: str) -> bool:
    """Whether any node refuses the key."""
    result = attempt(f"conclave {bench_command(key, 1)} --output json")
    return result.returncode != 0 or bool(json.loads(result.stdout)["errors"])


def measure_beside_hang(seconds: int) -> float:
    with hanging_token():
        since = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        # The load outlasts the measurement, even if it is never stopped.
        load = Server("hanging", f"conclave {bench_command(STORE_KEY, seconds + 60)}")
        refusals = f"audit list --action Encrypt --outcome refused --since {since} --limit 1"
        load.wait_until(lambda: conclave(refusals)["entries"], pause_secs=1)
        rate = measure(ORDINARY_KEY, seconds)
        assert load.process.poll() is None, load.output()
        load.stop()
    return rate


if __name__ == "__main__":
    launch()
