"""Starts a command that serves until it is stopped, such as the agent."""

import json
import shlex
from contextlib import ExitStack

from lib.harness import processes
from lib.harness.client import Client, Json


def start_serving(stack: ExitStack, client: Client, name: str, line: str) -> Json:
    """Runs `conclave LINE` until `stack` closes, with its output in `NAME.log`. Returns the addresses that it prints."""
    log = client.cwd / f"{name}.log"
    argv = [str(client.binary), *shlex.split(line), "--output", "json"]
    with log.open("wb") as file:
        process = stack.enter_context(processes.start(argv, client.cwd, client.env | client.clock.env, file))

    def find_addresses() -> Json:
        output = log.read_text(errors="replace")
        objects = [json.loads(text) for text in output.splitlines(keepends=True) if text.endswith("}\n")]
        return next((found for found in objects if "warnings" not in found), None)

    return processes.wait_while_running(f"`conclave {line}`", process, log, find_addresses)
