"""Measures signatures through the PKCS#11 library and the agent, beside the same signatures over gRPC.

Both ways take turns on one cluster of three nodes, with the same keys. The library's callers are threads of Python,
so its figures include the interpreter's share of the processors. The last column has the processor time of the calling
process, which is the interpreter and the library. Fails if a signature fails.
"""

import argparse
import json
import math
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from integrations import sandbox
from integrations.harness.cluster import Cluster, conclave
from integrations.tests.support import pkcs11_library as p11
from integrations.tests.support.pkcs11 import create_keys, serve
from integrations.tests.support.pkcs11_library import Field, Library, Session, field

DATA = bytes(32)
# As in `conclave bench`.
WARM_UP_SECS = 1
# The key, the operation of `conclave bench`, and the mechanism with the same algorithm.
CASES = (
    ("p256", "sign-p256", field(p11.CKM_ECDSA)),
    ("ed25519", "sign-ed25519", field(p11.CKM_EDDSA)),
    ("rsa", "sign-rsa2048", field(p11.CKM_RSA_PKCS_PSS, *p11.HASHES["sha256"], len(DATA))),
)


class Figures(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float
    caller_us: float = 0


def launch() -> None:
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/pkcs11", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 21), metavar="1..20")
    parser.add_argument("--seconds", type=int, default=2, choices=range(1, 6), metavar="1..5", help="of each run")
    parser.add_argument("--clients", type=int, default=16, choices=range(2, 257), metavar="2..256", help="besides 1")
    settings = vars(parser.parse_args())
    sandbox.run_benchmark(__spec__.name, settings, [p11.LIBRARY])


def main() -> None:
    settings = json.loads(Path("settings.json").read_text())
    Cluster()
    arns = create_keys(*(alias for alias, _, _ in CASES))
    serve(*arns)
    library = Library()
    slots = library.slots()

    print(f"Medians of {settings['rounds']} rounds of {settings['seconds']} s, on {os.cpu_count()} cores.\n")
    print(
        "| key | clients | gRPC, per s (p50, p99 in ms) | library | ratio of the rates | added p50, ms | caller, µs |"
    )
    print("|---|---:|---:|---:|---:|---:|---:|")
    for alias, operation, mechanism in CASES:
        for clients in (1, settings["clients"]):
            sessions = [Session(library, slots[alias]) for _ in range(clients)]
            runs: dict[str, list[Figures]] = {"grpc": [], "library": []}
            for number in range(settings["rounds"]):
                for way in list(runs)[:: -1 if number % 2 else 1]:
                    if way == "grpc":
                        runs[way].append(measure_grpc(arns[alias], operation, clients, settings["seconds"]))
                    else:
                        runs[way].append(measure_library(sessions, mechanism, settings["seconds"]))
            grpc, ours = (Figures(*map(statistics.median, zip(*figures, strict=True))) for figures in runs.values())
            cells = " | ".join(f"{way.rate:,.0f} ({way.p50_ms:.2f}, {way.p99_ms:.1f})" for way in (grpc, ours))
            cells += f" | {ours.rate / grpc.rate:.2f} | {ours.p50_ms - grpc.p50_ms:.2f} | {ours.caller_us:.0f}"
            print(f"| {alias} | {clients} | {cells} |")


def measure_grpc(arn: str, operation: str, clients: int, seconds: int) -> Figures:
    result = conclave(f"bench {arn} --op {operation} --size {len(DATA)} --clients {clients} --seconds {seconds}")
    assert not result["errors"], result
    return Figures(result["ops_per_second"], result["p50_us"] / 1000, result["p99_us"] / 1000)


def measure_library(sessions: list[Session], mechanism: Field, seconds: int) -> Figures:
    start = time.perf_counter() + WARM_UP_SECS

    def sign_until_the_end(session: Session) -> list[float]:
        latencies = []
        while (began := time.perf_counter()) < start + seconds:
            session.sign(mechanism, DATA)
            if began >= start:
                latencies.append(1000 * (time.perf_counter() - began))
        return latencies

    with ThreadPoolExecutor(len(sessions)) as pool:
        parts = pool.map(sign_until_the_end, sessions)
        time.sleep(max(start - time.perf_counter(), 0))
        before = time.process_time()
        latencies_ms = sorted(latency for part in parts for latency in part)
    caller_us = 1e6 * (time.process_time() - before) / len(latencies_ms)
    p50, p99 = (latencies_ms[math.ceil(share * len(latencies_ms)) - 1] for share in (0.5, 0.99))
    return Figures(len(latencies_ms) / seconds, p50, p99, caller_us)


if __name__ == "__main__":
    launch()
