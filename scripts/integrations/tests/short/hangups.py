"""SIGHUP, as renewal hooks, `nohup` and closing terminals send it."""

import os
import pty
import shlex
import signal
import subprocess
from pathlib import Path

from integrations.harness.processes import DEADLINE_SECS, Server, listens, ok, wait_for

# The caller of the lane may ignore the signal, and children inherit that.
CONCLAVE = "env --default-signal=HUP conclave"


def check_services() -> None:
    agent = Server("agent", f"{CONCLAVE} agent --socket agent.sock")
    renewer = Server("renewer", f"{CONCLAVE} certificate renew --watch --any-issuer")
    console = Server("console", f"{CONCLAVE} console --listen 127.0.0.1:7490")
    follower = Server("follower", f"{CONCLAVE} audit export --follow")
    check_survival(agent, "listening")
    check_survival(renewer, "watching")
    check_survival(console, "http://")
    check_survival(follower, "checkpoint")
    assert [service.stop() for service in (agent, renewer, console)] == [0, 0, 0]
    assert follower.stop() == -signal.SIGTERM
    ok("the agent, the renewer, the console and a follower of the audit log note SIGHUP, and go on")


def check_survival(service: Server, first_words: str) -> None:
    service.wait_until(lambda: first_words in service.output())
    service.process.send_signal(signal.SIGHUP)
    service.wait_until(lambda: "ignoring SIGHUP" in service.output())


def check_closed_terminal() -> None:
    window, terminal = pty.openpty()
    command = shlex.split(f"setsid --ctty {CONCLAVE} agent --socket terminal.sock")
    agent = subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal)
    os.close(terminal)
    assert b"listening" in os.read(window, 1000) and listens("terminal.sock")
    os.close(window)
    assert agent.wait(DEADLINE_SECS) == 0 and not Path("terminal.sock").exists()
    ok("an agent ends in order when its terminal closes")


def main() -> None:
    script = "env -0 >variables.part; mv variables.part variables; exec sleep 1000"
    dev = Server("dev", f"{CONCLAVE} dev --nodes 1 --exec '{script}'")
    variables = Path("variables")
    dev.wait_until(variables.exists)
    pairs = (entry.partition("=") for entry in variables.read_text().split("\0"))
    os.environ.update({name: value for name, _, value in pairs if name.startswith("CONCLAVE_")})
    check_services()
    check_closed_terminal()

    assert dev.stop(signal.SIGHUP) == 128 + signal.SIGHUP
    wait_for("the removal of the keys", lambda: not Path(os.environ["CONCLAVE_CLIENT_KEY"]).exists())
    ok("`dev` removes its keys after SIGHUP, and reports no success")
