"""Starts `conclave dev`."""

import json
import shlex
from contextlib import ExitStack
from pathlib import Path

from compatibility.harness import processes
from compatibility.harness.client import Client, Json
from compatibility.harness.processes import DEADLINE_SECS, wait_for
from compatibility.report import GateError


def start_dev(stack: ExitStack, binary: Path, folder: Path, flags: str, sections: str) -> tuple[Client, Json]:
    """Runs a cluster in `folder/dev` until `stack` closes. Returns the client with all roles, and `cluster.json`."""
    folder.mkdir(parents=True)
    (folder / "sections.toml").write_text(sections)
    log_path = folder / "dev.log"
    # `cat` ends with its input, so the cluster never outlives the gate.
    argv = [str(binary), "dev", "--dir", "dev", "--node-config", "sections.toml", "--exec", "cat", *flags.split()]
    with log_path.open("wb") as log:
        process = stack.enter_context(processes.start(argv, folder, log=log))
    stack.callback(process.communicate, timeout=DEADLINE_SECS)

    def is_ready() -> bool:
        lines = log_path.read_text(errors="replace").splitlines()
        if process.poll() is not None:
            raise GateError(f"`conclave dev` has exited: {' | '.join(lines[-5:])}")
        return "ready" in lines

    wait_for("`conclave dev`", is_ready)
    assignments = [word.partition("=") for word in shlex.split((folder / "dev/env").read_text()) if word != "export"]
    client = Client(binary, folder, {name: value for name, _, value in assignments})
    return client, json.loads((folder / "dev/cluster.json").read_text())
