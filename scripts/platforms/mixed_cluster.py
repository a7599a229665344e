"""A node on arm64 joins two nodes on x86-64, and their states agree.

python3 -m platforms.mixed_cluster X86_64_BINARY ARM64_LAUNCHER FOLDER
"""

import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from lib.harness.client import Client
from lib.harness.cluster import Cluster

from .domain import PLAINTEXT, PRINCIPALS, SHARES, start_domain


def main(binary: Path, arm64_binary: Path, folder: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, folder, PRINCIPALS)
        n1, n2 = start_domain(cluster, "n1", "n2")
        on_arm64 = Cluster(stack, arm64_binary, folder, PRINCIPALS, has_ca=True)
        n3 = cluster.create_node("n3")
        on_arm64.start(n3)
        cluster.client(n1, n2, n3).at(n1.api).call(f"node add n3={n3.peer} {SHARES}")
        cluster.wait_until_open(n1, n2, n3)
        print("ok: the arm64 node has joined")

        x86_64 = cluster.client(n1)
        arm64 = replace(cluster.client(n3), binary=arm64_binary)
        exchange(x86_64, arm64, "first")
        # From here on, every commit needs both processors.
        n2.stop()
        cluster.wait_until_open(n1, n3)
        exchange(arm64, x86_64, "second")
        print("ok: each processor decrypts with the other's keys")

        # A node opens only if a majority of the voters has its hashes of the records and of the audit log.
        n3.stop()
        on_arm64.start(n3)
        arm64.call(f"operator unseal {SHARES}")
        cluster.wait_until_open(n1, n3)
        assert arm64.call("key list")["keys"] == x86_64.call("key list")["keys"]
        arm64.call("audit export --out audit.jsonl")
        x86_64.call("audit verify --in audit.jsonl")
        print("ok: the hashes of the states agree, and x86-64 verifies the audit log of arm64")


def exchange(writer: Client, reader: Client, key: str) -> None:
    writer.call(f"key create --alias {key}")
    writer.call(f"key rotate {key}")
    writer.call(f"encrypt {key} --in plaintext --out {key}.enc")
    reader.call(f"decrypt --in {key}.enc --out {key}.txt")
    assert (reader.cwd / f"{key}.txt").read_bytes() == PLAINTEXT


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
