"""The calls behind the overview and the audit page, and the commands that the page names."""

import json
import re
from typing import Any

from integrations.harness.cluster import audit, conclave
from integrations.harness.processes import REPOSITORY, ok, run, wait_for
from integrations.tests.console.actions import OTHER_ACCOUNT
from integrations.tests.console.session import Session, start_console

# The subcommand, and the rest, of a command in a string of the page.
COMMAND = re.compile(r"[\"`]conclave((?: [a-z][a-z-]*(?=[ \"`\\]))+)([^\"`]*)")


def check_first_screen(dev: Session) -> None:
    def read_after_backup() -> Any:
        health = dev.call("health")
        return any(event["kind"] == "backup" for event in health["activity"]["events"]) and health

    health = wait_for("the backup among the events", read_after_backup)
    # A node may warn about this machine, for example about its disk.
    assert not [it for it in health["problems"] if it["severity"] == "failure" or it["subject"].split()[:1] != ["n1"]]
    ok("the first screen of dev --console has no failure")


def check_monitoring(dev: Session, key: dict[str, Any]) -> None:
    neighbour = Session(start_console(OTHER_ACCOUNT))
    check_traffic(dev, neighbour)
    check_aliases(dev, neighbour, key)


def check_traffic(dev: Session, neighbour: Session) -> None:
    before = dev.call("health")["activity"]["traffic"]["total"]
    dev.call("keys/show", key="alias/payments")
    dev.attempt("keys/show", key="alias/absent")

    def has_both() -> bool:
        total = dev.call("health")["activity"]["traffic"]["total"]
        return total["requests"] >= before["requests"] + 2 and total["refused"] > before["refused"]

    wait_for("both requests in the traffic", has_both)
    health = neighbour.call("health")
    [node] = health["nodes"]
    assert health["activity"] is None and not node["peer"] and not node["disk_size_bytes"], health
    assert dev.call("health")["nodes"][0]["disk_size_bytes"]
    ok("only the first account sees the traffic and the details of a node")


def check_aliases(dev: Session, neighbour: Session, key: dict[str, Any]) -> None:
    own = [key, dev.call("keys/create", alias="named"), dev.call("keys/create")]
    foreign = neighbour.call("keys/create", alias="theirs")
    absent = key["arn"].replace(key["id"], "12345678-1234-4234-8234-123456789012")
    arns = [it["arn"] for it in [*own, foreign]] + [absent]
    start = conclave("audit status")["size"]
    found = dev.call("audit/aliases", arns=arns)["keys"]
    assert found == {it["arn"]: {"id": it["id"], "aliases": it["aliases"]} for it in own}, found
    [entry] = [it for it in audit("--principal dev") if it["index"] >= start and it["action"] != "ListAudit"]
    assert not any(it["id"] in str(entry["resources"]) for it in own), entry
    assert list(neighbour.call("audit/aliases", arns=arns)["keys"]) == [foreign["arn"]]
    ok("one audit entry pays for the aliases of a page, and no account learns those of another")


def check_own_reads(dev: Session) -> None:
    key = dev.call("keys/create", alias="looked-at")
    for _ in range(3):
        dev.call("keys/show", key=key["id"])
    auditor = {"CONCLAVE_CLIENT_CERT": "demo/pki/auditor.pem", "CONCLAVE_CLIENT_KEY": "demo/pki/auditor.key"}
    conclave("key describe looked-at", auditor)
    conclave("key disable looked-at")

    page = dev.call("audit/list", resource=key["id"])
    newest = page["items"][0]["index"]
    assert {(it["principal"], it["action"]) for it in page["items"]} >= {
        ("auditor", "DescribeKey"),
        ("dev", "DisableKey"),
    }
    assert ("dev", "DescribeKey") not in [(it["principal"], it["action"]) for it in page["items"]]
    # Each search looks the key up, and so adds one read.
    whole = dev.call("audit/list", resource=key["id"], own_reads="show")
    assert whole["hidden"] == 0 and len(whole["items"]) == len(page["items"]) + page["hidden"] + 1, (page, whole)
    assert dev.call("audit/list", resource=key["id"], action="DescribeKey")["hidden"] == 0
    ok("the viewer's own reads of metadata are hidden and counted, and nothing else is")

    search = dev.call("audit/list", resource="looked-at", principal="dev", action="DisableKey", since="1h")
    entries = json.loads(run(f"{search['command']} --output json"))["entries"]
    assert entries == search["items"] and [it["index"] for it in entries] == [newest], search
    ok("the command below a search finds the same entries")


def check_named_commands() -> None:
    flags_by_command: dict[str, set[str]] = {}
    for file in (REPOSITORY / "crates/console/page").rglob("*.mjs"):
        for words, rest in COMMAND.findall(file.read_text()):
            flags_by_command.setdefault(words.strip(), set()).update(re.findall(r"--[a-z-]+", rest))
    assert "--from" in flags_by_command["drill restore"], flags_by_command
    global_flags = run("conclave help options")
    for words, flags in flags_by_command.items():
        known = set(re.findall(r"--[a-z-]+", run(f"conclave {words} --help") + global_flags))
        assert flags <= known, (words, flags - known)
    ok(f"all {len(flags_by_command)} commands that the page names exist, with their flags")
