"""A benchmark's cluster whose audit log grows, and which gains and loses nodes."""

import contextlib
import math
import os
import shlex
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from lib.harness import ports
from lib.harness.benchmark import DevCluster, run_dev, say
from lib.harness.waiting import wait_for

WAIT_SECONDS_MAX = 900
POLL_SECONDS = 0.005
INDEX_LAG = "conclave_audit_index_lag_entries"

Row = dict[str, float]


@dataclass
class Node:
    name: str
    api: str
    peer: str
    config: Path
    pid: int = 0

    @property
    def folder(self) -> Path:
        return self.config.parent

    def listens(self) -> bool:
        return ports.listens(int(self.api.rpartition(":")[2]))

    def read_mb(self) -> float:
        """All bytes that the process has read, also from the page cache."""
        return int(Path(f"/proc/{self.pid}/io").read_text().split()[1]) / 1e6

    def processor_seconds(self) -> float:
        """The process's time so far, with the kernel's share."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self, field: str) -> float:
        """A field of the process's status, such as VmRSS."""
        return int(Path(f"/proc/{self.pid}/status").read_text().partition(f"{field}:")[2].split()[0]) / 1024

    def newest_segment_bytes(self) -> int:
        return max(self.folder.glob("data/domains/*/audit/*.seg")).stat().st_size


class GrowingCluster(DevCluster):
    """A running `conclave dev`, and the nodes that this script has started beside it."""

    def __init__(self, conclave: Path, folder: Path) -> None:
        super().__init__(conclave, folder)
        self.nodes = [Node(it["id"], it["api"], it["peer"], Path(it["config"]), it["pid"]) for it in self.listed]
        shares = sorted(path for path in (folder / "operator-shares").iterdir() if path.name != "domain-id")
        self.shares = " ".join(f"--share-file {shlex.quote(str(path))}" for path in shares[:3])
        self.children: dict[int, subprocess.Popen[bytes]] = {}
        self.added = 0

    def repeat(self, line: str, at: str | None = None) -> None:
        """Repeats a command until it succeeds."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while (done := self.run(line, at)).returncode:
            if time.monotonic() > deadline:
                sys.exit(f"{line}: {done.stderr}")
            time.sleep(POLL_SECONDS)

    def index_lag(self, node: Node) -> int:
        """The number of entries that the node's audit index lacks."""
        return self.read_metric(node, INDEX_LAG)

    def read_metric(self, node: Node, name: str, default: int | None = None) -> int:
        value = self.find_metric(node.api, name)
        value = default if value is None else value
        if value is None:
            sys.exit(f"{node.name} has no metric {name}")
        return int(value)

    def load(self, flags: str, seconds: int) -> None:
        """Encrypts for `seconds`, and for one more second of warm-up."""
        self.json(f"bench --key hot {flags} --size 16 --seconds {seconds}")

    def fill(self, entries: int) -> None:
        rate = 0.0
        while (size := self.size()) < entries:
            say(f"{size:,} of {entries:,} entries")
            seconds = min(max(math.floor((entries - size) / rate) - 1, 1), 30) if rate else 1
            self.load("--clients 4 --batch 1000", seconds)
            rate = (self.size() - size) / (seconds + 1)

    def start(self, node: Node) -> None:
        with open(node.folder / "log", "ab") as log:
            command = [str(self.conclave), "server", "--config", str(node.config)]
            child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        node.pid, self.children[child.pid] = child.pid, child
        wait_until(f"{node.name} to listen", lambda: child.poll() is not None or node.listens())
        if child.poll() is not None:
            sys.exit(f"{node.name} has ended: " + (node.folder / "log").read_text(errors="replace")[-3000:])

    def kill(self, node: Node) -> None:
        os.kill(node.pid, signal.SIGKILL)
        if child := self.children.pop(node.pid, None):
            child.wait()
        wait_until(f"{node.name} to end", lambda: not node.listens())

    def configure_node(self, sections: str = "") -> Node:
        self.added += 1
        name = f"new{self.added}"
        folder, pki = self.folder / name, self.folder / "pki"
        folder.mkdir()
        node = Node(name, *free_addresses(), folder / "conclave.toml")
        folders = shlex.join(["--dir", str(pki), "--out", str(folder)])
        self.json(f"pki issue node {name} --host 127.0.0.1 --days 1 --region local {folders}")
        node.config.write_text(
            f'data_dir = "data"\ncache_dir = "cache"\nstart_code_file = "start-code"\nzone = "{name}"\n'
            f'[api]\nlisten = "{node.api}"\n[peer]\nlisten = "{node.peer}"\n'
            f'[tls]\nca = "../pki/ca.pem"\ncert = "{name}.pem"\nkey = "{name}.key"\n{sections}'
        )
        return node

    def restore(self, node: Node, location: str) -> None:
        """Restores the newest backup on a configured node, and waits until the node serves."""
        self.json(f"backup restore {location} --config {node.config} --yes {self.shares}", at=node.api)
        self.start(node)
        wait_until("a start code", (node.folder / "start-code").exists)
        self.json(f"recover finish --start-code-files {node.folder}/start-code {self.shares}", at=node.api)
        self.repeat("encrypt hot", at=node.api)

    @contextlib.contextmanager
    def empty_node(self, sections: str = "") -> Iterator[Node]:
        """Starts a node for `node add`. Removes the node afterwards."""
        node = self.configure_node(sections)
        self.start(node)
        wait_until("a start code", (node.folder / "start-code").exists)
        codes = self.env["CONCLAVE_START_CODES"]
        self.env["CONCLAVE_START_CODES"] = f"{codes}:{node.folder / 'start-code'}"
        yield node
        self.env["CONCLAVE_START_CODES"] = codes
        self.repeat(f"node remove {node.name}")
        self.kill(node)
        shutil.rmtree(node.folder)


@contextlib.contextmanager
def running(conclave: Path, flags: str) -> Iterator[GrowingCluster]:
    with run_dev(conclave, flags) as folder:
        cluster = GrowingCluster(conclave, folder)
        try:
            yield cluster
        finally:
            for child in cluster.children.values():
                child.kill()
                child.wait()


def medians(rows: list[Row]) -> Row:
    names = dict.fromkeys(name for row in rows for name in row)
    return {name: statistics.median(row[name] for row in rows if name in row) for name in names}


def free_addresses() -> tuple[str, str]:
    with socket.socket() as first, socket.socket() as second:
        first.bind(("127.0.0.1", 0))
        second.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{first.getsockname()[1]}", f"127.0.0.1:{second.getsockname()[1]}"


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    wait_for(what, condition, WAIT_SECONDS_MAX, POLL_SECONDS)


def milliseconds_since(began: float) -> float:
    return (time.monotonic() - began) * 1000
