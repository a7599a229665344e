"""Steps for stored keys."""

from contextlib import ExitStack

from compatibility.kmip import PARENT, PRINCIPAL, create_principal, start_agent
from compatibility.session.recorder import Recorder


def life_cycle(session: Recorder) -> None:
    create_principal(session.client)
    session.client.call(f"pki issue client {PRINCIPAL} --dir dev/pki --days 1")
    session = session.as_principal(PRINCIPAL)
    created = session.step("stored-key create", f"{PARENT} --name invoices --bits 128")
    session.step("stored-key describe", f"{PARENT} --name invoices")
    session.step("stored-key destroy", f"{PARENT} --name invoices --deactivate")
    session.step("stored-key list", f"{PARENT} --destroyed")
    session.step("stored-key undelete", f"{PARENT} --id {created['stored_key_id']} --new-name former")
    session.step("stored-key activate", f"{PARENT} --name former")
    session.step("stored-key deactivate", f"{PARENT} --name former")


def import_from_server(session: Recorder) -> None:
    """An agent stands in for the other KMIP server, and serves the stored key of `life_cycle`."""
    session.client.call("key create --alias moved")
    session = session.as_principal(PRINCIPAL)
    env = session.client.env
    tls = f"--from-ca {env['CONCLAVE_CA_CERT']} --from-cert {env['CONCLAVE_CLIENT_CERT']} --from-key {env['CONCLAVE_CLIENT_KEY']}"
    with ExitStack() as stack:
        source = start_agent(stack, session.client, "dev/n1/node")
        session.step("stored-key import", f"moved --from {source.address} {tls}")
    session.step("stored-key list", "moved", "imported")
