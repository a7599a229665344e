"""Steps for two linked domains and their multi-region keys."""

from contextlib import ExitStack
from pathlib import Path

from compatibility.session import routes
from compatibility.session.recorder import Recorder
from lib.harness.client import Client, share_flags
from lib.harness.dev import start_dev
from lib.harness.waiting import wait_for

SHARES = share_flags("dev/operator-shares", digits=2)
# Whether a change still waits for the other domain depends on timing.
AGES = ["oldest_change_ms", "oldest_change_age_seconds"]
LINK_SERIES = {
    "conclave_link_certificate_renew_after_seconds{link}",
    "conclave_link_oldest_change_seconds{link}",
    "conclave_link_up_bool{link}",
    "conclave_link_waiting_changes{link}",
}


def run(session: Recorder, folder: Path) -> None:
    with ExitStack() as stack:

        def start(name: str) -> Recorder:
            flags = f"--nodes 1 --domain-name {name} --home {name}"
            return session.using(start_dev(stack, session.client.binary, folder / name, flags, "")[0])

        eu = start("eu")
        us = start("us")
        _link(eu, us)
        _replicate(eu, us)


def _link(eu: Recorder, us: Recorder) -> None:
    eu.step("link add", _prepare_link(eu.client, us.client), untyped=["problems", *AGES])
    us.client.call(f"link add {_prepare_link(us.client, eu.client)}")
    for client in (eu.client, us.client):

        def is_active(client: Client = client) -> bool:
            return bool(client.call("link status")["links"][0]["state"] == "active")

        wait_for("an active link", is_active)


def _prepare_link(own: Client, other: Client) -> str:
    """Gives the node a certificate from the other domain's CA. Returns the arguments of `link add`."""
    name = other.cwd.name
    other.call("pki issue client link --dir dev/pki --days 7")
    for source, target in [("ca.pem", "ca.pem"), ("link.pem", "client.pem"), ("link.key", "client.key")]:
        own.write(f"dev/n1/links/{name}/{target}", (other.cwd / "dev/pki" / source).read_bytes())
    return (
        f"{name} --to {other.env['CONCLAVE_ENDPOINTS']} --id {other.env['CONCLAVE_DOMAIN']} --regions {name} {SHARES}"
    )


def _replicate(eu: Recorder, us: Recorder) -> None:
    key_id = eu.step("key create", "--multi-region --alias moved", "multi-region")["key_id"]
    eu.client.call("key create --multi-region --alias orphan")
    eu.step("key replicate", "moved --to us --description text --tag team=a")
    eu.client.call("key replicate orphan --to us")
    eu.step("key describe", "moved", "multi-region")
    eu.step("key set-primary", "moved --to us")
    wait_for("the new primary", lambda: us.client.call(f"key describe {key_id}")["state"] == "Enabled")
    routes.observe_metrics(eu, LINK_SERIES)

    # A suspended link always has a problem to list.
    eu.step("link suspend", "us")
    eu.step("link status", untyped=AGES)
    us.step("link remove", f"eu {SHARES}")
    us.step("key promote", "--all")
