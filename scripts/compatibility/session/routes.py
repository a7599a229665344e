"""Observes the HTTP routes, the AWS operations and the metrics."""

from collections.abc import Collection, Sequence
from http import HTTPStatus

from compatibility.session.recorder import Recorder
from compatibility.surface.facts import Facts
from compatibility.surface.metrics import read_metrics
from lib.harness import web
from lib.harness.waiting import wait_for

API_ROUTES = ["/healthz", "/readyz", "/metrics"]
PROBE_ROUTES = [*API_ROUTES, "/health", "/ready"]
# A node has these series only as leader, or after it has applied a change.
LATE_SERIES = {
    "conclave_peer_lag_entries{peer}",
    "conclave_peer_lag_seconds{peer}",
    "conclave_peer_round_trip_seconds{peer}",
    "conclave_restart_single_loss_bool{loss}",
}


def observe_routes(session: Recorder, listener: str, address: str) -> None:
    """`listener` is `api` or `probe`. A node is briefly not ready during an election, so 503 is no final answer."""
    tls = web.tls_context(session.client) if listener == "api" else None
    url = f"{'https' if tls else 'http'}://{address}"
    for route in API_ROUTES if listener == "api" else PROBE_ROUTES:

        def final_status(route: str = route) -> int | None:
            status = web.send("GET", url + route, ca=tls).status
            return None if status == HTTPStatus.SERVICE_UNAVAILABLE else status

        session.seen.http[f"{listener} GET {route}"] = str(wait_for(f"{route} at {address}", final_status))


def observe_aws_operations(session: Recorder, operations: Sequence[str]) -> None:
    """Sends an empty request for each operation. A refusal of the parameters also shows that an operation exists."""
    client = session.client
    for operation in operations:
        if not web.call_aws(client, operation, {}).get("__type", "").endswith("UnknownOperationException"):
            session.seen.http[f"aws kms {operation}"] = "served"
    form = {"content-type": "application/x-www-form-urlencoded"}
    body = "Action=GetCallerIdentity&Version=2011-06-15"
    if web.Server(client.addresses[0], web.tls_context(client)).send("POST", "/", body, form).status == HTTPStatus.OK:
        session.seen.http["aws sts GetCallerIdentity"] = "served"


def observe_metrics(session: Recorder, late_series: Collection[str]) -> None:
    """Reads the metrics of all nodes until they have shown `late_series`."""
    tls = web.tls_context(session.client)

    def scrape() -> bool:
        for address in session.client.addresses:
            session.seen.metrics.update(read_metrics(web.send("GET", f"https://{address}/metrics", ca=tls).text))
        return all(series in session.seen.metrics for series in late_series)

    wait_for(f"the metrics {', '.join(sorted(late_series))}", scrape)


def observe_metric(session: Recorder, name: str) -> None:
    """Records one metric of the first node, with its labels."""
    url = f"https://{session.client.addresses[0]}/metrics"

    def scrape() -> Facts:
        facts = read_metrics(web.send("GET", url, ca=web.tls_context(session.client)).text)
        own = {fact: kind for fact, kind in facts.items() if fact.partition("{")[0] == name}
        return own if own.keys() - {name} else {}

    session.seen.metrics.update(wait_for(f"the metric {name}", scrape))
