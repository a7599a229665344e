"""Starts a command that serves until it is stopped, such as the agent."""

import json
import shlex
from contextlib import ExitStack

from compatibility.harness import processes
from compatibility.harness.client import Client, Json
from compatibility.harness.processes import wait_for
from compatibility.report import GateError


def start_serving(stack: ExitStack, client: Client, name: str, line: str) -> Json:
    """Runs `conclave LINE` until `stack` closes, with its output in `NAME.log`. Returns the addresses that it prints."""
    log = client.cwd / f"{name}.log"
    argv = [str(client.binary), *shlex.split(line), "--output", "json"]
    with log.open("wb") as file:
        process = stack.enter_context(processes.start(argv, client.cwd, client.env, file))

    def find_addresses() -> Json:
        output = log.read_text(errors="replace")
        if process.poll() is not None:
            raise GateError(f"`conclave {line}` has exited: {' '.join(output.split())[:500]}")
        objects = [json.loads(text) for text in output.splitlines(keepends=True) if text.endswith("}\n")]
        return next((found for found in objects if "warnings" not in found), None)

    return wait_for(f"`conclave {line}`", find_addresses)
