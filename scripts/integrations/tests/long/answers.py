"""The answers and the report after a real archiving, and with real approvals and a failover drill."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from integrations.harness.cluster import Cluster, conclave, start_aws_agent
from integrations.harness.processes import attempt, ok, refused, run, wait_for

# Entries of 8 KiB that fill one segment.
SEGMENT_ENTRIES = 2_100


def main():
    cluster = Cluster("--regions eu,eu,us", sections="[audit]\nretention_days_min = 0\n")
    auditor = cluster.create_principal("audrey", "auditor")
    conclave("key create --alias orders")
    fill_segment()
    run("conclave audit export --out old.jsonl", auditor)
    run("conclave backup create --to backups")
    # The clocks of a majority pass the newest entries only after about two seconds.
    first = wait_for("an archiving", lambda: conclave("audit archive --yes --in old.jsonl")["first"])
    gap = f"INCOMPLETE: the entries 0 to {first - 1},"
    for command in ("audit usage orders", "audit unused", "audit unusual", "policy history orders", "report"):
        answer = conclave(command, auditor)
        assert not answer["complete"] and answer["notes"][-1].startswith(gap), answer
    assert gap in attempt("conclave audit usage --csv", auditor).stderr
    assert gap in Path("conclave-report.html").read_text()
    [version] = conclave("policy history orders", auditor)["versions"]
    assert version["time_ms"] is None and "key-default-1" in version["policy"], version
    refused("conclave policy history orders --at 1d", "is unknown", auditor)
    ok("every answer over an archived log says so")

    report = conclave("report --history old.jsonl", auditor)
    assert report["complete"] and f"successful: {SEGMENT_ENTRIES}," in report["summary"]["Use of the keys"], report
    ok("with the export, the report counts each request once")

    run("conclave drill leader --duration 3s --baseline 1s --rto 10s")
    ben = cluster.create_principal("ben", "operator")
    run("conclave access set --approver ben --approver dev --threshold 1")
    request = "conclave access request key-user --for 1h --reason outage"
    refused(request, "approv", auditor)
    run(f"conclave approval approve {conclave('approval list', ben)['requests'][0]['id']} --yes", ben)
    run(request, auditor)
    assert re.search(r"audrey .* \(temporary role\)", run("conclave key who-can orders", auditor))
    report = conclave("report --history old.jsonl", auditor)
    assert report["summary"]["Drills"] == "drills: 1, succeeded: 1", report
    assert re.search(r">audrey<.*RequestRole.*>ben<", Path(report["file"]).read_text())
    ok("the report has the drill and the approval")


def fill_segment():
    env = start_aws_agent()
    session = boto3.Session(env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"], region_name="local")
    kms = session.client("kms", endpoint_url=env["AWS_ENDPOINT_URL"])
    # An entry would store equal values only once.
    request = {"KeyId": "alias/orders", "Plaintext": b"x", "EncryptionContext": {it: it * 2_000 for it in "wxyz"}}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: kms.encrypt(**request), range(SEGMENT_ENTRIES)))
