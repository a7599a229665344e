"""Starts `conclave dev`."""

import json
import shlex
from contextlib import ExitStack
from pathlib import Path

from lib.harness import processes
from lib.harness.client import Client, Json
from lib.harness.waiting import DEADLINE_SECS


def start_dev(stack: ExitStack, binary: Path, folder: Path, flags: str, sections: str) -> tuple[Client, Json]:
    """Runs a cluster in `folder/dev` until `stack` closes. Returns the client with all roles, and `cluster.json`."""
    folder.mkdir(parents=True)
    (folder / "sections.toml").write_text(sections)
    log_path = folder / "dev.log"
    # `cat` ends with its input, so the cluster never outlives this process.
    argv = [str(binary), "dev", "--dir", "dev", "--node-config", "sections.toml", "--exec", "cat", *flags.split()]
    # The gate records a cluster with unproved shares. A release ignores the variable, but would refuse the flag.
    env = {"CONCLAVE_DEV_UNPROVED_SHARES": "true"}
    with log_path.open("wb") as log:
        process = stack.enter_context(processes.start(argv, folder, env, log=log))
    stack.callback(process.communicate, timeout=DEADLINE_SECS)
    processes.wait_while_running(
        "`conclave dev`", process, log_path, lambda: "ready" in log_path.read_text(errors="replace").splitlines()
    )
    client = Client(binary, folder, read_variables(folder / "dev"))
    return client, json.loads((folder / "dev/cluster.json").read_text())


def read_variables(folder: Path) -> dict[str, str]:
    """The variables of the principal with all roles, from the folder of a cluster."""
    return dict(word.split("=", 1) for word in shlex.split((folder / "env").read_text()) if "=" in word)
