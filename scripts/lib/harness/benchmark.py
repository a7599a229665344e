"""The cluster of a benchmark. Its commands have no deadline and no polling, so that the benchmark can time them."""

import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lib.harness import web
from lib.harness.client import Json
from lib.harness.dev import read_variables
from lib.harness.tls import client_context
from lib.harness.tools import ROOT

# Begins the last line of a benchmark that has measured everything, but has missed a limit.
MISS_MARK = "Beyond the limit: "
METRICS_TIMEOUT_SECS = 900


class DevCluster:
    """The command line of a running `conclave dev`. The commands run beside the cluster's folder."""

    def __init__(self, conclave: Path, folder: Path) -> None:
        self.conclave = conclave
        self.folder = folder
        self.env = {**os.environ, **read_variables(folder)}
        # The nodes as cluster.json lists them.
        self.listed: list[Json] = json.loads((folder / "cluster.json").read_text())["nodes"]

    def run(self, line: str, at: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs `conclave LINE` with JSON output and a short input. `at` is the address of the only node to call."""
        return subprocess.run(
            [str(self.conclave), "--output", "json", *shlex.split(line)],
            env=self.env | ({"CONCLAVE_ENDPOINTS": f"https://{at}"} if at else {}),
            cwd=self.folder.parent,
            input="text",
            capture_output=True,
            text=True,
            check=False,
        )

    def json(self, line: str, at: str | None = None) -> Json:
        """Returns the result of a command that must succeed."""
        done = self.run(line, at)
        if done.returncode:
            sys.exit(f"{line}: {done.stderr}")
        return json.loads(done.stdout)

    def size(self) -> int:
        """The number of audit entries."""
        return int(self.json("audit status")["size"])

    def find_metric(self, api: str, name: str) -> float | None:
        """The first value whose name begins with `name`, from the node at the address `api`."""
        tls = client_context(
            self.env["CONCLAVE_CA_CERT"], self.env["CONCLAVE_CLIENT_CERT"], self.env["CONCLAVE_CLIENT_KEY"]
        )
        lines = web.send("GET", f"https://{api}/metrics", ca=tls, timeout_secs=METRICS_TIMEOUT_SECS).text.splitlines()
        return next((float(line.split()[-1]) for line in lines if line.startswith(name)), None)


class Report:
    """Prints Markdown tables row by row. A benchmark goes on after a missed limit, and fails at the end."""

    def __init__(self) -> None:
        self.misses: list[str] = []

    def begin_table(self, *heads: str) -> None:
        print(f"\n| {' | '.join(heads)} |\n|---|{'---:|' * (len(heads) - 1)}")

    def show(self, name: str, *values: float | str, is_met: bool = True) -> None:
        print(f"| {name} | {' | '.join(it if isinstance(it, str) else f'{it:,.0f}' for it in values)} |", flush=True)
        self.check(name, is_met)

    def check(self, name: str, is_met: bool) -> None:
        if not is_met:
            say(f"MISSED: {name}")
            self.misses.append(name)

    def finish(self) -> None:
        if self.misses:
            sys.exit(MISS_MARK + "; ".join(self.misses))


@contextmanager
def run_dev(conclave: Path, flags: str = "") -> Iterator[Path]:
    """Runs `conclave dev` in a temporary folder until the end of the block. Yields the cluster's folder."""
    with tempfile.TemporaryDirectory(prefix="benchmark-") as name, open(f"{name}/log", "wb") as log:
        command = [str(conclave), "dev", "--dir", f"{name}/cluster", *flags.split()]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log) as process:
            try:
                if not process.stdout or process.stdout.readline() != b"ready\n":
                    sys.exit(f"{conclave} dev: " + Path(name, "log").read_text(errors="replace")[-3000:])
                yield Path(name, "cluster")
            finally:
                process.terminate()


def find_binary() -> Path:
    """CONCLAVE_BIN, or else a new release build."""
    if named := os.environ.get("CONCLAVE_BIN"):
        return Path(named).resolve(strict=True)
    build = ["cargo", "build", "--release", "--locked", "-p", "conclave-cli", "--features", "jemalloc"]
    subprocess.run(build, cwd=ROOT, check=True)
    return (ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/conclave").resolve()


def two_sizes(text: str) -> list[int]:
    small, large = sorted(int(word) for word in text.split(","))
    return [small, large]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
