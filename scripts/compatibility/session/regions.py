"""Steps for regions, and for the promotion of a standby after the loss of the home region."""

import os
import select
import signal
from contextlib import ExitStack
from pathlib import Path

from compatibility.session import routes
from compatibility.session.operations import EITHER_VERDICT
from compatibility.session.recorder import MEASUREMENTS, Recorder, has_measurements
from lib.harness.client import Client, Json, share_flags
from lib.harness.cluster import ELECTION_TIMEOUTS, settled_status
from lib.harness.dev import start_dev
from lib.harness.waiting import wait_for

SHARES = share_flags("dev/operator-shares", digits=2)
TOPOLOGY = "--regions eu,eu,us --survive standby --home eu"


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:
        client, description = start_dev(stack, session.client.binary, folder, TOPOLOGY, f"[raft]\n{ELECTION_TIMEOUTS}")
        session = session.using(client)
        wait_for("all nodes", lambda: settled_status(client, ["n1", "n2", "n3"]))
        session.step("domain set", f"--regions eu,us,asia {SHARES}", untyped=MEASUREMENTS, attempts=5)
        session.record("domain show", wait_for("the leader's measurements", lambda: _show_measured(client)))
        session.step("drill region", "us --check", codes=EITHER_VERDICT)
        session.step("standby resume", share_flags("dev/operator-shares", count=1, digits=2))
        routes.observe_metrics(session, {"conclave_survival_goal_met_bool{goal}"})
        _promote(session, description["nodes"])


def _show_measured(client: Client) -> Json:
    shown = client.call("domain show")
    return shown if has_measurements(shown) else None


def _promote(session: Recorder, nodes: list[Json]) -> None:
    *home, standby = nodes
    _stop(standby)
    session.client.call("key create --alias lost")
    for node in home:
        _stop(node)
    promoted = session.step("standby promote", f"--config {standby['config']} --switched-off n1,n2 {SHARES}")
    index = promoted["recovered_from"]["committed_index"]
    session.step("standby lost-changes", f"--data-dir dev/n1/data --after-index {index} {SHARES}")


def _stop(node: Json) -> None:
    """Waits until the process has ended, and so has released its data directory."""
    descriptor = os.pidfd_open(node["pid"])
    try:
        signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        wait_for(f"the end of {node['id']}", lambda: select.select([descriptor], [], [], 0)[0])
    finally:
        os.close(descriptor)
