"""The console's server on a real node, without a browser."""

import os
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import ok, refused, wait_for
from integrations.tests.console.actions import check_actions
from integrations.tests.console.keys import check_listing
from integrations.tests.console.monitoring import check_first_screen, check_monitoring
from integrations.tests.console.service import check_service, enable_issuing_ca
from integrations.tests.console.session import LINK, Session, start_console


def main():
    Path("bin/xdg-open").write_text('#!/bin/sh\necho "$1" >opening && mv opening opened\n')
    Path("bin/xdg-open").chmod(0o755)
    os.environ["DISPLAY"] = ":0"
    cluster = Cluster("--nodes 1 --console --accounts shop")
    wait_for("the call of xdg-open", Path("opened").exists)
    link = LINK.search(Path("dev.log").read_text())[0]
    assert Path("opened").read_text().strip() == link
    dev = Session(link)
    check_first_screen(dev)
    key = dev.call("keys/create", alias="payments", description="card numbers")
    assert conclave("key describe payments")["arn"] == key["arn"]
    refused("conclave console --listen 0.0.0.0:7490", "not on loopback")
    ok("dev --console opens a link that acts as the user")

    # These two read every key and the whole audit log, so they come while both are small.
    check_rights(cluster, dev, key)
    enable_issuing_ca(cluster)
    check_service(cluster, dev, key["arn"])
    check_listing(cluster, dev, key)
    check_pages(dev, key)
    check_monitoring(dev, key)
    check_actions(cluster, dev, key)


def check_pages(dev, key):
    listed = all_pages(dev, "audit/list", action="DescribeKey")
    assert len(listed) > 50 and listed[::-1] == audit("--action DescribeKey")
    ok("pages neither repeat nor skip an entry")


def all_pages(session, name, marker="", **filters):
    page = session.call(name, marker=marker, **filters)
    return page["items"] + (all_pages(session, name, page["next"], **filters) if page["next"] else [])


def check_rights(cluster, dev, key):
    target = {"key": key["id"]}
    stored = dev.call("policies/show", **target)
    draft = {"target": target, "text": stored}
    listings = ["links", "keys/list", "principals", "roles", "certificates", "audit/list", "drills/list"]
    reads = [
        *((name, {}) for name in listings),
        *(
            (name, target)
            for name in ["keys/show", "keys/versions", "keys/stored", "keys/rights", "keys/grants", "policies/show"]
        ),
        ("keys/use", {"arn": key["arn"], "since_ms": 0, "all": True}),
        *((name, {"name": "dev"}) for name in ["principals/show", "principals/keys"]),
        *((name, {}) for name in ["accounts", "services/list"]),
        ("services/keys", {"search": "pay"}),
        ("services/preview", {"name": "new", "rights": {"keys": [key["arn"]], "actions": ["Encrypt"]}}),
        ("roles/policies", {"roles": ["auditor"]}),
        ("audit/aliases", {"arns": [key["arn"]]}),
        ("audit/entry", {"index": 1}),
        ("audit/receipt", {"index": 1}),
        ("policies/compare", draft),
        ("policies/replay", {"draft": draft, "since": "1h"}),
    ]
    random_only = [{"Effect": "Allow", "Action": "kms:GenerateRandom", "Resource": "*"}]
    eve = Session(start_console(cluster.create_principal("eve", "auditor", statements=random_only)))
    for name, parameters in reads:
        eve.call(name, **parameters)
    assert eve.call("backups")["entries"] and any(row["subject"] == "dev" for row in list_ends(eve))
    conclave("principal set-roles eve --role eve")
    backups = eve.call("backups")
    assert backups["entries"] is None and backups["verified_ms"], backups
    assert not any(row["subject"] == "dev" for row in list_ends(eve))
    assert_denied(eve, [*reads, ("drills/report", {"id": "0" * 16})])
    ok("an auditor sees only the status once the role is gone")

    eve.attempt("keys/show", key="alias/payments")
    filters = {"principal": "eve", "action": "DescribeKey", "outcome": "denied"}
    denials = audit("--principal eve --action DescribeKey --outcome denied")
    for name in (key["id"], "alias/payments", "payments"):
        assert dev.call("audit/list", resource=name, **filters)["items"] == denials[::-1]
    rows = dev.call("keys/use", arn=key["arn"], since_ms=0, all=True)["rows"]
    assert sum(row["count"] for row in rows if filters.items() <= row.items()) == len(denials)
    ok("a key's entries and its use include the denials under its alias")

    assert eve.call("health")["journal"]["mode"] == "off"
    before = audit("--principal eve")
    for _ in range(5):
        assert eve.call("health")["leader"] == "n1"
        assert eve.call("drills/progress") is None
        assert eve.call("policies/check", **draft)["error"] is None
    assert audit("--principal eve") == before
    conclave(f"certificate revoke --principal eve {before[0]['certificate_serial']}")
    size = conclave("audit status")["size"]
    assert_denied(eve, [("health", {})] * 20)
    assert conclave("audit status")["size"] - size < 5
    ok("the calls that a page repeats do not fill the audit log, even after a revocation")


def list_ends(session):
    return session.call("calendar")["calendar"]["rows"]


def assert_denied(session, calls):
    for name, parameters in calls:
        outcome = session.attempt(name, **parameters)
        assert outcome.get("error", {}).get("name") == "AccessDeniedException", (name, outcome)
