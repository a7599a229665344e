"""The order of the session, and the commands that the session leaves out.

A *scene* is a function with steps that depend on each other. A failure ends only its scene.
A new command needs a step. A release ignores the steps that are newer than the release, as additions.
"""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

from compatibility.report import Report
from compatibility.session import (
    access,
    failures,
    keys,
    links,
    members,
    operations,
    people,
    regions,
    routes,
    services,
    setup,
    site,
)
from compatibility.session.recorder import Observations, Recorder
from lib.harness.client import Client
from lib.harness.cluster import ELECTION_TIMEOUTS
from lib.harness.dev import start_dev

OMITTED_COMMANDS = {
    "completions": "prints a shell script, not JSON",
    "options": "prints help, not JSON",
    "cluster up": "needs root, systemd and the package; scripts/packaging/tests/cluster-up runs the command",
    "key import-transit": "needs Vault or OpenBao; scripts/integrations/run runs the command with both",
    "migrate": "needs a disk of format 1 and its clock; scripts/migration/run runs the command",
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
        pool.submit(_run_clusters, session, folder, [members, site])
        pool.submit(_run_clusters, session, folder, [links, regions])
        pool.submit(_run_clusters, session, folder, [services, people])
        with report.guard("session"), ExitStack() as stack:
            sections = f"{SECTIONS}[raft]\n{ELECTION_TIMEOUTS}"
            client, description = start_dev(stack, binary, folder / "main", "--nodes 3 --sigv4", sections)
            session = session.using(client)
            session.record("dev", description, "cluster.json")
            client.write("message", "hello")
            client.call("key create --alias main")
            pool.submit(session.run_scenes, [failures.outages, setup.machines, setup.hsm_token])
            session.run_scenes([*keys.SCENES, *access.SCENES, *operations.SCENES, failures.refusals])
            with report.guard("routes"):
                routes.observe_routes(session, "api", client.addresses[0])
            with report.guard("AWS operations"):
                routes.observe_aws_operations(session, aws_operations)
            with report.guard("metrics"):
                routes.observe_metrics(session, routes.LATE_SERIES)
    return session.seen


def _run_clusters(session: Recorder, folder: Path, modules: Sequence[ModuleType]) -> None:
    """Each module starts clusters of its own."""
    for module in modules:
        name = module.__name__.rpartition(".")[2]
        with session.report.guard(f"session, scene {name}"):
            module.run(session, folder / name)
