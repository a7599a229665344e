"""The auditor's guide, and the answers and the report with only the role auditor."""

import csv
import json
import re
from datetime import UTC, datetime
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import REPOSITORY, attempt, ok, refused, run

MARKUP = '=1+1,"<script>alert(1)</script>'


def main():
    cluster = Cluster("--nodes 1")
    with Guide("docs/guides/auditors.md") as guide:
        guide.replace("conclave dev --regions eu,eu,us --exec bash", "true")
        guide.leave_to_newcomer("Show where a key could have been")
        guide.follow()
    rules = (REPOSITORY / "docs/monitoring/unusual-use.yml").read_text()
    metrics = Path("conclave.prom").read_text()
    for pattern in (r"conclave_\w+", r'kind="[\w-]+"'):
        assert set(re.findall(pattern, rules)) == set(re.findall(pattern, metrics))
    ok("each metric and each kind of finding has an alert")

    auditor = cluster.create_principal("audrey", "auditor")
    app = cluster.create_principal("app", statements=[{"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}])
    check_answers(auditor, app)
    check_refusals(auditor, app)
    check_report(cluster, auditor)


def check_answers(auditor, app):
    conclave(f"key create --alias odd --description '{MARKUP}'")
    signer = conclave("key create --alias signer --spec ECC_NIST_P256 --usage SIGN_VERIFY")["key_id"]
    conclave("key rotate odd")
    grant = conclave("grant create odd --grantee app --operation Encrypt --operation GenerateDataKey")["grant_id"]
    since = now()
    for _ in range(2):
        run("conclave encrypt odd --out odd.enc", app, stdin="text")
    refused("conclave encrypt orders --out no.enc", "AccessDenied", app, stdin="text")

    for key, through in [("odd", f"grant:{grant}"), ("signer", "role:app/app#1")]:
        rights = conclave(f"key who-can {key}", auditor)["rights"]
        assert [right["through"][-1] for right in rights if right["principal"] == "app"] == [through]
    for key, outcomes in [("odd", ["success"] * 2), ("orders", ["denied"])]:
        rows = read_csv(f"audit usage {key} --principal app", auditor)
        assert [row["outcome"] for row in rows if row["key"] for _ in range(int(row["count"]))] == outcomes, rows
    odd = next(row for row in read_csv("key inventory", auditor) if row["aliases"] == "alias/odd")
    assert odd["description"] == f"'{MARKUP}" and "never" not in (odd["rotated"], odd["last_use"]), odd
    unused = {row["name"] for row in read_csv(f"audit unused --since {since}", auditor)}
    assert {signer, "app"} <= unused and not {odd["key"], grant} & unused, unused

    assert conclave("audit unused", auditor)["too_young"]["grants"] == 1

    first, second = conclave("policy history orders", auditor)["versions"]
    before = datetime.fromtimestamp((second["time_ms"] - 1) / 1000, UTC).isoformat(timespec="milliseconds")
    [then] = conclave(f"policy history orders --at {before}", auditor)["versions"]
    assert (then["policy"], then["diff"]) == (first["policy"], second["diff"])
    assert [row["policy"] for row in read_csv("policy history --role app", auditor)] == [Path("app.json").read_text()]
    ok("the answers match the requests, and a formula stays text")

    keys = [conclave(command)["key_id"] for command in ("key create --alias moving", "key create")]
    for change in (f"alias update moving --key {keys[1]}", "alias delete moving"):
        run("conclave encrypt moving --out moving.enc", stdin="text")
        run(f"conclave {change}")
    found = conclave("audit list --key moving --action Encrypt", auditor)
    assert len(found["entries"]) == 2 and all(key in found["warnings"][0] for key in keys), found
    rows = read_csv("audit usage moving", auditor)
    assert {row["key"] for row in rows if row["action"] == "Encrypt"} == set(keys), rows
    assert len(conclave("policy history moving", auditor)["versions"]) == 2
    ok("an alias finds the past of both its keys, even after its deletion")


def check_refusals(auditor, app):
    for command in ("key who-can odd", "key inventory", "audit usage", "audit unusual", "report --out no.html"):
        refused(f"conclave {command}", "AccessDenied", app)
    refused("conclave key inventory --csv --output json", "conflicts", auditor)
    refused("conclave audit unused --since 2999-01-01", "in the future", auditor)
    refused("conclave audit usage --since 1d --until 5d", "before --since", auditor)
    refused("conclave policy history", "--role", auditor)
    refused("conclave policy history --role nope", "no role is named nope", auditor)
    refused("conclave audit usage 11111111-1111-1111-1111-111111111111", "does not exist", auditor)
    assert attempt(f"conclave report --out no.html --expect 3:{'0' * 64}", auditor).returncode == 5
    assert not list(Path().glob("*no.html*"))
    ok("no right, a wrong period or another log: no answer")


def check_report(cluster, auditor):
    run("conclave backup create --to backups")
    drill = conclave(f"drill restore odd --from backups {cluster.share_flags}")
    run("conclave audit export --out log.jsonl", auditor)
    first = conclave("report", auditor)
    second = conclave(f"report --history log.jsonl --expect {first['expect']}", auditor)
    for report in (first, second):
        assert report["complete"] and report["summary"]["Drills"] == "drills: 1, succeeded: 1", report
        assert report["summary"]["Backups"] == "verified: 1, failed: 0", report
    page = Path(second["file"]).read_text()
    for text in (second["expect"], drill["report_sha256"], "operator shares 1,2,3", "RotateKeyOnDemand", "&lt;script"):
        assert text in page, text
    assert not re.search(r'<script|<link|src=|url\(|href="[^#]', page)
    refused("conclave report --history log.jsonl --out log.jsonl", "would replace", auditor)
    refused("conclave report --out app.json", "is no report", auditor)
    assert re.search(r"CreateGrant.*GranteePrincipal=\S*app", page) and "Roles=auditor" in page
    assert "formerly alias/moving" in page and "backup opened by the restore drill" in page
    ok("the report has the drill, the backup and the checkpoint, and loads nothing")

    only_dev = {"AWS": "arn:aws:iam::000000000000:user/dev"}
    statement = {"Effect": "Allow", "Principal": only_dev, "Action": "kms:*", "Resource": "*"}
    run("conclave key policy put signer", stdin=json.dumps({"Version": "2012-10-17", "Statement": statement}))
    for command in ("key inventory", "audit unused", "report"):
        answer = conclave(command, auditor)
        assert not answer["complete"] and "INCOMPLETE: 1 of the keys" in answer["notes"][-1], answer
    assert len(conclave("policy history signer", auditor)["versions"]) == 2
    ok("a key that keeps the auditor out makes an answer incomplete")


def read_csv(command, env):
    return list(csv.DictReader(run(f"conclave {command} --csv", env).splitlines(keepends=True)))


def now():
    return datetime.now(UTC).isoformat(timespec="milliseconds")
