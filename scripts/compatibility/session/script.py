"""The order of the session, and the commands that the session leaves out.

A *scene* is a function with steps that depend on each other. A failure ends only its scene.
A new command needs a step. A release ignores the steps that are newer than the release, as additions.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from compatibility.harness.client import Client
from compatibility.harness.cluster import ELECTION_TIMEOUTS
from compatibility.harness.dev import start_dev
from compatibility.report import Report
from compatibility.session import access, failures, keys, members, operations, routes
from compatibility.session.recorder import Observations, Recorder

OMITTED_COMMANDS = {
    "completions": "prints a shell script, not JSON",
    "options": "prints help, not JSON",
    "key tombstone": "needs a key whose waiting period of at least 7 days has ended",
    "operator change-seal": "needs an HSM",
    "node set-region": "release 822d0acf runs this session too, and lacks the command",
}
# The session fails if the binary ignores one of these variables.
PROVEN_VARIABLES = {
    "CONCLAVE_AUDIT_KEY",
    "CONCLAVE_CA_CERT",
    "CONCLAVE_CLIENT_CERT",
    "CONCLAVE_CLIENT_KEY",
    "CONCLAVE_DOMAIN",
    "CONCLAVE_ENDPOINTS",
    "CONCLAVE_START_CODES",
}
SECTIONS = '[[audit.files]]\nname = "files"\ndir = "events"\n'


def run_session(binary: Path, folder: Path, aws_operations: Sequence[str], report: Report) -> Observations:
    session = Recorder(Client(binary, folder), Observations(), report)
    with ThreadPoolExecutor() as pool:
        pool.submit(_run_members, session, folder / "members")
        with report.guard("session"), ExitStack() as stack:
            sections = f"{SECTIONS}[raft]\n{ELECTION_TIMEOUTS}"
            client, description = start_dev(stack, binary, folder / "main", "--nodes 3 --sigv4", sections)
            session = session.using(client)
            session.record("dev", description, "cluster.json")
            client.write("message", "hello")
            client.call("key create --alias main")
            pool.submit(_run_scenes, session, [failures.outages])
            _run_scenes(session, [*keys.SCENES, *access.SCENES, *operations.SCENES, failures.refusals])
            with report.guard("routes"):
                routes.observe_routes(session, "api", client.addresses[0])
            with report.guard("AWS operations"):
                routes.observe_aws_operations(session, aws_operations)
            with report.guard("metrics"):
                routes.observe_metrics(session)
    return session.seen


def _run_scenes(session: Recorder, scenes: Sequence[Callable[[Recorder], None]]) -> None:
    for scene in scenes:
        with session.report.guard(f"session, scene {scene.__name__}"):
            scene(session)


def _run_members(session: Recorder, folder: Path) -> None:
    with session.report.guard("session, scene members"):
        members.run(session, folder)
