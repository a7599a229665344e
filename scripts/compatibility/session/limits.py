"""Steps for limits, alerts and the suspension of a principal."""

from compatibility.session import routes
from compatibility.session.access import ALLOW_ENCRYPT
from compatibility.session.recorder import Recorder
from lib.harness.client import policy

PRINCIPAL = "billing"
ENCRYPT = "encrypt invoices --in message"


def limit_and_alert(session: Recorder) -> None:
    client, billing = session.client, session.as_principal(PRINCIPAL)
    limits = [
        ALLOW_ENCRYPT
        | {"Sid": effect, "Effect": effect, "Condition": {"NumericGreaterThanEquals": {"conclave:UsesInHour": uses}}}
        for effect, uses in [("Alert", 1), ("Deny", 2)]
    ]
    client.write("access/billing.json", policy(ALLOW_ENCRYPT, *limits))
    role = f'[roles.billing]\npolicies = ["billing.json"]\n[principals.{PRINCIPAL}]\nroles = ["billing"]\n'
    client.write("access/all.toml", f"{role}[keys.invoices]\n")
    client.call("apply -f access --yes")
    billing.client.call(ENCRYPT)
    session.step("policy simulate", f"--principal {PRINCIPAL} --action kms:Encrypt --key invoices", "alert")
    billing.client.call(f"{ENCRYPT} --reason ticket")
    billing.provoke("exhausted limit", ENCRYPT)
    session.step("principal list", f"--limits-of {PRINCIPAL}", "limits")
    session.step("audit list", "--alerts", "alerts")
    session.step("policy replay", "--files access --since 1d", "limits")
    routes.observe_metric(session, "conclave_last_alert_timestamp_seconds")


def suspension(session: Recorder) -> None:
    session.step("principal suspend", f"{PRINCIPAL} --reason incident")
    session.step("principal list", "", "suspended")
    session.as_principal(PRINCIPAL).provoke("suspended principal", "random --bytes 1")
    session.step("principal resume", PRINCIPAL)


SCENES = [limit_and_alert, suspension]
