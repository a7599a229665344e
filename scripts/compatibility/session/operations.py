"""Steps for certificates, the audit log, backups, drills and the health of a cluster."""

from contextlib import ExitStack

from compatibility.session.recorder import MEASUREMENTS, Recorder, has_measurements
from lib.harness.client import Json, share_flags
from lib.harness.cluster import settled_status
from lib.harness.serving import start_serving
from lib.harness.waiting import wait_for

SHARES = share_flags("dev/operator-shares", digits=2)
# The verdict of a health check depends on the machine's load and disk, but the fields do not.
EITHER_VERDICT = (0, 1)


def certificates(session: Recorder) -> None:
    session.step("pki init", "--cluster other --dir pki --days 30")
    session.step("pki request", "app --dir pki")
    session.step("pki issue", "client app --dir pki --request pki/app.csr --days 7", "request")
    session.step("pki issue", "node n1 --dir pki --host localhost --region eu --days 7")
    session.step("pki inspect", "--in pki/n1.pem")
    session.step("pki bundle", "--in pki/ca.pem --out bundle.pem")
    session.step("server", "--check --config dev/n1/conclave.toml")


def audit_log(session: Recorder) -> None:
    session.client.call("encrypt main --in message --request-id invoice-1")
    session.step("audit list", "--limit 1000")
    exported = session.step("audit export", "--out audit.jsonl")
    session.step("audit verify", f"--in audit.jsonl --expect {exported['expect']}", "export")
    session.step("audit verify")
    session.step("audit receipt", "--request-id invoice-1 --in audit.jsonl --out receipt.jsonl")
    session.step("audit verify-receipt", "--in receipt.jsonl")
    session.step("audit status")
    session.step("audit archive", "--in audit.jsonl --check")


def audit_events(session: Recorder) -> None:
    # The fields of an event depend on the action, and the order of the nodes' own entries varies.
    session.client.call("encrypt main --in message --context table=loans --request-id event-1")
    index = session.client.call("audit list --request-id event-1")["entries"][0]["index"]
    session.step("audit events", f"--from {index} --to {index}")
    events = session.client.attempt("audit events --from 0 --to 9").stdout.splitlines(keepends=True)
    session.client.write("events.log", "".join(events[:4] + events[5:]))
    session.step("audit gaps", "--in events.log", codes=[5])


def backups(session: Recorder) -> None:
    client = session.client
    client.call("backup create --to backups")
    client.call("random --bytes 1")
    session.step("backup create", "--to backups --keep 1")
    client.call("key create --alias late")
    client.call("audit export --out history.jsonl")
    session.step("backup list", "backups")
    session.step("backup verify", "backups --history history.jsonl")
    session.step("backup restore", f"backups --dry-run --history history.jsonl {SHARES}", "dry run")
    session.step("backup journal set", "off")
    session.step("backup journal status")


def drills(session: Recorder) -> None:
    session.step("drill leader", "--check", codes=EITHER_VERDICT)
    session.step("drill node", "n3 --check", codes=EITHER_VERDICT)
    session.step("drill zone", "n3 --check", codes=EITHER_VERDICT)
    session.step("drill restore", f"--from backups --key main --report-dir reports --rto 10m {SHARES}")
    session.step("drill list")
    session.step("drill abort")


def health(session: Recorder) -> None:
    # A node reports from its own records, so the same node must get the proofs. A listing makes the node catch up.
    client = session.client.at(session.client.addresses[0])
    session = session.using(client)
    client.call("alias list")
    session.step("doctor", "--before before.json", "before", codes=EITHER_VERDICT)
    # With exactly three proved shares, the lists of single losses and of problems are not empty.
    session.step("operator prove", SHARES)

    def complete_status() -> Json:
        status = settled_status(client, ["n1", "n2", "n3"])
        is_counted = status and None not in (status["spare_voters"], status["records_to_reencrypt"])
        return status if is_counted and has_measurements(status) else None

    session.record("status", wait_for("a status with the reports of all nodes", complete_status))
    session.step("doctor", "--after before.json", "after", codes=EITHER_VERDICT)
    session.step("operator status", untyped=["leader", "spare_voters", "records_to_reencrypt", "records_to_reseal"])
    session.step("node list", untyped=MEASUREMENTS)
    level = session.step("upgrade status")["feature_level"]
    session.step("upgrade finalize", str(level))


def load_and_agent(session: Recorder) -> None:
    session.step("bench", "--key main --clients 1 --seconds 1")
    flags = "--listen 127.0.0.1:0 --credentials-file agent"
    session.step("agent", f"--check {flags}", "check")
    with ExitStack() as stack:
        session.record("agent", start_serving(stack, session.client, "agent", f"agent {flags}"))


SCENES = [certificates, audit_log, audit_events, backups, drills, health, load_and_agent]
