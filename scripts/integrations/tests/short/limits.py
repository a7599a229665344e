"""Limits, alerts, reasons and the suspension of a principal, through the command line and the AWS API."""

import json
import os
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import attempt, ok, refused, run

from lib.harness.client import Json

ALERT_METRIC = re.compile(r'^conclave_last_alert_timestamp_seconds\{account="\d{12}"\} (\d+)$', re.MULTILINE)


def main() -> None:
    cluster = Cluster("--nodes 1")
    conclave("key create --alias data")
    allow = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
    statements = [allow, limit("Half", "Alert", 2), limit("Bulk", "Deny", 10)]
    app = cluster.create_principal("app", statements=statements)

    for _ in range(2):
        conclave("data-key data --reason 'Rückfrage 17'", app)
    assert not last_alerts(cluster)
    assert [parameters(entry)["CallerReason"] for entry in audit("--principal app")] == ["Rückfrage 17"] * 2
    simulate = "policy simulate data --principal app --action kms:Encrypt"
    (half,) = conclave(simulate)["alerts"]
    conclave("data-key data", app)
    assert last_alerts(cluster), "the metric is set before the answer leaves"
    ok("the first use beyond an alert's number reaches the metric")

    attempt("conclave bench data --batch 25 --clients 2 --seconds 1", app)
    assert len(audit("--principal app --outcome success --action Encrypt")) == 7
    refused("conclave data-key data", "no further use in this hour", app)
    counts = conclave("principal list --limits-of app")["limits"]
    assert [(it["effect"], it["uses"], it["uses_max"]) for it in counts] == [("Alert", 10, 2), ("Deny", 10, 10)]
    assert len(audit("--alerts --outcome success")) == 8
    findings = json.loads(attempt("conclave audit unusual --output json").stdout)["findings"]
    assert {it["compared_with"] for it in findings} == {it["statement"] for it in counts}, findings
    ok("batches commit exactly the allowed uses, and the reports name the statements")

    refused(f"conclave {simulate}", "would be denied")
    assert conclave(f"{simulate} --value conclave:UsesInHour=9")["alerts"] == [half]
    request_id = audit("--alerts --outcome success")[0]["request_id"]
    assert conclave(f"policy explain {request_id}")["entries"][0]["alerts"] == [half]
    Path("access").mkdir()
    Path("access/owl.toml").write_text('[principals.owl]\nroles = ["key-user"]\n')
    assert [it["highest_uses"] for it in conclave("policy replay -f access")["limits"]] == [10, 10]
    ok("simulate, explain and replay agree with the cluster")

    alert_at_night(cluster, allow)


def alert_at_night(cluster: Cluster, allow: dict[str, str]) -> None:
    day = f"{datetime.now(UTC) + timedelta(days=3):%a}".lower()
    run(f"conclave schedule set office --days {day} --opens 09:00 --for 8h --time-zone UTC")
    outside = {"ForAllValues:StringNotEquals": {"conclave:Schedules": "office"}}
    night = {"Sid": "Night", "Effect": "Alert", "Action": "kms:*", "Resource": "*", "Condition": outside}
    owl = cluster.create_principal("owl", statements=[allow, night])
    began = datetime.now(UTC).timestamp()
    Path("request.json").write_text(json.dumps({"KeyId": "alias/data", "Plaintext": "YQ=="}))
    headers = "-H 'X-Amz-Target: TrentService.Encrypt' -H 'Content-Type: application/x-amz-json-1.1'"
    encrypt = f"{curl(owl)} {headers} -H 'conclave-reason: CHG-1' --data @request.json https://{cluster.nodes[0].api}/"
    assert "CiphertextBlob" in run(encrypt)
    assert max(last_alerts(cluster)) >= int(began) - 1
    (entry,) = audit("--principal owl --alerts")
    assert parameters(entry)["Alert"].endswith("#Night") and parameters(entry)["CallerReason"] == "CHG-1", entry
    ok("a use outside the schedule raises an alert")

    run("conclave principal suspend owl --reason INC-1")
    assert "is suspended" in run(encrypt)
    assert conclave("whoami", owl)["suspended_ms"]
    assert "owl has been suspended" in attempt("conclave doctor", owl).stdout
    assert "is suspended" in attempt("conclave policy simulate data --principal owl --action Encrypt -f access").stdout
    assert conclave("principal resume owl")["suspended_ms"]
    assert "CiphertextBlob" in run(encrypt)
    ok("a suspended principal can only ask who it is")


def limit(sid: str, effect: str, uses: int) -> dict[str, object]:
    condition = {"NumericGreaterThanEquals": {"conclave:UsesInHour": uses}}
    return {"Sid": sid, "Effect": effect, "Action": "kms:*", "Resource": "*", "Condition": condition}


def parameters(entry: Json) -> dict[str, str]:
    return {pair["name"]: pair["value"] for pair in entry["parameters"]}


def curl(env: dict[str, str]) -> str:
    files = f"--cert {env['CONCLAVE_CLIENT_CERT']} --key {env['CONCLAVE_CLIENT_KEY']}"
    return f"curl --silent --show-error --cacert {os.environ['CONCLAVE_CA_CERT']} {files}"


def last_alerts(cluster: Cluster) -> list[int]:
    scrapes = (run(f"{curl(dict(os.environ))} https://{node.api}/metrics") for node in cluster.nodes)
    return [int(seconds) for scrape in scrapes for seconds in ALERT_METRIC.findall(scrape)]
