"""Steps for stored keys."""

from compatibility.kmip import PARENT, PRINCIPAL, create_principal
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
