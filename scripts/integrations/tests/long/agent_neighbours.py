"""An agent whose files hang, whose output nobody reads, or whose cluster is silent."""

import contextlib
import fcntl
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from integrations.harness.processes import ok, run, wait_for
from integrations.tests.kmip.agent import get
from integrations.tests.support.whole_agent import WholeAgent, await_lines


def main() -> None:
    agent = WholeAgent()
    agent.start()
    agent.hand_out_secrets()
    check_hanging_files(agent)
    check_stalled_output(agent)
    check_full_log(agent)
    check_silent_cluster(agent)


@contextlib.contextmanager
def hanging(*names: str) -> Iterator[None]:
    """Replaces the files by pipes whose writer is silent."""
    pipes = []
    for name in names:
        os.link(name, f"{name}.saved")
        os.mkfifo(f"{name}.pipe", 0o600)
        pipes.append(os.open(f"{name}.pipe", os.O_RDWR))
        os.rename(f"{name}.pipe", name)
    yield
    for name, pipe in zip(names, pipes, strict=True):
        os.rename(f"{name}.saved", name)
        os.close(pipe)


def check_hanging_files(agent: WholeAgent) -> None:
    with hanging("pins/retired.pem", "token", "credentials"):
        with hanging(os.environ["CONCLAVE_CLIENT_KEY"], "kmip-server.key"):
            names = ("pins/retired.pem", "token", "credentials", "kmip-server.pem", "its key or its CA")
            await_lines(*(f"{name} has not answered" for name in names))
            assert agent.refused_clients() == {"retired", "transit"}
            Path("pins/storage.pem").rename("pins/away")
            wait_for("the revocation", lambda: not agent.serves("storage"))
            Path("pins/away").rename("pins/storage.pem")
            agent.stop()
        ok("hanging files are named, and hold up neither other clients, nor a revocation, nor SIGTERM")
        agent.start()
        assert agent.refused_clients() == {"retired", "transit", "aws"}
    wait_for("all clients", lambda: not agent.refused_clients())
    await_lines("the file credentials answers again")
    agent.stop()
    ok("the agent starts while they hang, and catches up by itself")


def check_stalled_output(agent: WholeAgent) -> None:
    os.mkfifo("output")
    pipe = os.open("output", os.O_RDWR)
    os.write(pipe, bytes(fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)))
    agent.start(Path("output"))
    cause_warning()
    assert agent.refused_clients() == set()
    agent.stop()
    ok("the agent starts, serves and stops while nobody reads its output")


def check_full_log(agent: WholeAgent) -> None:
    log = Path("/run/logs/agent.log")
    filler = log.with_name("filler")
    log.parent.mkdir()
    run(f"mount -t tmpfs -o size=64k tmpfs {log.parent}")
    filler.write_bytes(bytes(64 << 10))
    agent.start(log)
    assert agent.refused_clients() == set() and log.read_text() == ""
    filler.unlink()
    cause_warning()
    wait_for("the count", lambda: "log lines dropped since the start" in log.read_text())
    agent.stop()
    ok("the agent starts with a full log disk, and later counts the lost lines")


def check_silent_cluster(agent: WholeAgent) -> None:
    node = agent.cluster.nodes[0].pid
    assert node
    os.kill(node, signal.SIGSTOP)
    agent.command += " --timeout 600"
    agent.start()
    await_lines("signer has no token yet", "kmip: calls may fail")
    os.kill(node, signal.SIGCONT)
    await_lines("signer is pkcs11:token=signer")
    assert agent.refused_clients() == set()
    ok("the agent starts while the cluster is silent, however long its timeout, and catches up")


def cause_warning() -> None:
    assert isinstance(get("no-such-key", "storage"), int)
