"""The console's calls about keys on a real node, without a browser."""

import json
from collections.abc import Callable
from functools import partial
from typing import Any

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import ok, refused, run
from integrations.tests.console.service import in_shell
from integrations.tests.console.session import Session, start_console

# The list shows 25 keys on a page.
LISTED_KEYS = 30
AWKWARD = "<b>it's</b> $(exit 1) a=b"
ALLOW_ROLES = {
    "Effect": "Allow",
    "Principal": {"AWS": "arn:aws:iam::000000000000:root"},
    "Action": "kms:*",
    "Resource": "*",
}


def write_policy(*denials: dict[str, Any]) -> str:
    """A key policy that leaves the decision to the roles, apart from `denials`."""
    rules = [{"Effect": "Deny", "Principal": "*", "Resource": "*", **denial} for denial in denials]
    return json.dumps({"Version": "2012-10-17", "Statement": [ALLOW_ROLES | {"Sid": "Roles"}, *rules]}, indent=2)


def list_keys(session: Session, marker: str = "", **request: Any) -> list[Any]:
    """The keys of all pages."""
    page = session.call("keys/list", marker=marker, **request)
    return [*page["items"], *(list_keys(session, page["next"], **request) if page["next"] else [])]


def to_ids(keys: list[Any]) -> list[str]:
    return [key["id"] for key in keys]


def check_listing(cluster: Cluster, dev: Session, payments: dict[str, Any]) -> None:
    """`payments` is the only key so far."""
    # The order of creation differs from that of the aliases.
    numbers = [7 * step % LISTED_KEYS for step in range(LISTED_KEYS)]
    created = [dev.call("keys/create", alias=f"app-{n:02}", tags=[f"half={n % 2}"]) for n in numbers]
    by_alias = to_ids(sorted([*created, payments], key=lambda key: key["aliases"]))

    start = conclave("audit status")["size"]
    first = dev.call("keys/list")
    assert [it["action"] for it in audit("--principal dev") if it["index"] >= start] == ["SearchKeys", "ListAudit"]
    assert first["total"] == LISTED_KEYS + 1 and first["next"] and not first["notes"], first
    assert to_ids(list_keys(dev)) == by_alias
    assert to_ids(list_keys(dev, query={"reverse": True})) == by_alias[::-1]
    newest = list_keys(dev, query={"sort": "created", "reverse": True})
    assert [it["created_ms"] for it in newest] == sorted(
        (it["created_ms"] for it in [*created, payments]), reverse=True
    )
    for _ in range(2):
        assert sorted(to_ids(list_keys(dev, "plain:"))) == sorted(by_alias)
    ok("a page of keys is one audit entry, and the pages of each order neither repeat nor skip a key")

    run("conclave data-key payments --output json")
    run("conclave key disable app-03")
    for request, expected in [
        ({"search": "AYMEN"}, by_alias[-1:]),
        ({"search": "alias/app-1"}, by_alias[10:20]),
        ({"search": payments["id"]}, by_alias[-1:]),
        ({"search": "Card", "in_details": True}, by_alias[-1:]),
        ({"query": {"tags": ["half=1"]}}, by_alias[1:-1:2]),
        ({"query": {"tags": ["half"], "states": ["Disabled"]}}, by_alias[3:4]),
        ({"query": {"used_within_days": 1}}, by_alias[-1:]),
        ({"query": {"unused_for_days": 1}}, by_alias[:-1]),
    ]:
        assert to_ids(list_keys(dev, **request)) == expected, request
    page = dev.call("keys/list", search="app-1", query={"tags": ["half=1"], "reverse": True, "unused_for_days": 30})
    printed = json.loads(run(f"{page['command']} --output json"))["keys"]
    assert page["total"] == 5 and [it["key_id"] for it in printed] == to_ids(page["items"]) == by_alias[19:10:-2]
    ok("searches and filters find their keys, as does the equivalent command")

    statements = [
        {"Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*"},
        {"Effect": "Allow", "Action": "kms:DescribeKey", "Resource": payments["arn"]},
    ]
    lister = Session(start_console(cluster.create_principal("lister", statements=statements)))
    page = lister.call("keys/list", query={"sort": "created"})
    described, *others = page["items"]
    assert (described["id"], described["last_use_ms"], described["has_hidden_tags"]) == (payments["id"], None, True)
    assert others and not any(it["state"] or it["aliases"] or it["tags"] for it in others), others
    page = lister.call("keys/list", query={"states": ["Disabled"]})
    assert not page["items"] and f"leave out {LISTED_KEYS} keys" in " ".join(page["notes"]), page
    ok("the list has no detail that a person may not read, and says what a filter leaves out")


def check_changes(dev: Session) -> None:
    change_key(dev, dev.call, "by-console")
    ok("each change of a key takes effect")
    check_failures(dev)
    check_erasure_date(dev)


def check_erasure_date(dev: Session) -> None:
    key = dev.call("keys/create")["id"]
    dates = dev.call("keys/change", key=key, change="delete", days=7, confirm=f"delete {key[:8]}")
    assert dates["erased_by_ms"] > dates["deletion_ms"] == dev.call("keys/show", key=key)["deletion_ms"], dates
    assert dev.attempt("keys/tombstone", key=key)["error"]["name"] == "NotFoundException"
    ok("a scheduled deletion has the date of its erasure, and no tombstone yet")


def check_changes_by_command(dev: Session) -> None:
    def run_command(action: str, confirm: str = "", **parameters: Any) -> None:
        run(in_shell(dev.call("command", action=action, parameters=parameters)))

    change_key(dev, run_command, "by-command")
    ok("the command of each change of a key has the same effect")


def change_key(dev: Session, perform: Callable[..., object], alias: str) -> None:
    tags = ["team=pay", f"note={AWKWARD}"]
    perform("keys/create", alias=alias, description=AWKWARD, tags=tags, rotation_days=90, policy=write_policy())
    key = dev.call("keys/show", key=f"alias/{alias}")
    act = partial(perform, key=key["id"])
    read = partial(dev.call, key=key["id"])
    assert key["description"] == AWKWARD and read("keys/versions")["period_days"] == 90
    assert json.loads(read("policies/show")) == json.loads(write_policy())

    for days in (400, None):
        act("keys/set-rotation", days=days)
        assert read("keys/versions")["period_days"] == days
    act("keys/tag", tags=["team=loans", "stage="])
    act("keys/untag", name="stage")
    act("keys/set-description", description="-")
    other = dev.call("keys/create", alias=f"{alias}-moved")
    act("keys/alias", alias=f"{alias}-added", change="create")
    act("keys/alias", alias=f"{alias}-moved", change="move", confirm=f"move to {key['id'][:8]}")
    act("keys/alias", alias=alias, change="delete", confirm=f"remove alias/{alias}")
    changed = read("keys/show")
    assert changed["tags"] == [{"name": "note", "value": AWKWARD}, {"name": "team", "value": "loans"}]
    assert changed["description"] == "-" and changed["aliases"] == [f"alias/{alias}-added", f"alias/{alias}-moved"]
    assert not dev.call("keys/show", key=other["id"])["aliases"]

    for is_exact, field in [(True, "context"), (False, "context_subset")]:
        constraint = {"pairs": [f"tenant={AWKWARD}"], "is_exact": is_exact}
        operations = ["Decrypt", "Encrypt"]
        act("keys/grant", grantee="lister", operations=operations, constraint=constraint, retiring="dev", name="batch")
        [grant] = read("keys/grants")["items"]
        assert grant["grantee"].endswith("/lister") and grant["retiring"].endswith("/dev"), grant
        assert (grant["operations"], grant["name"]) == (operations, "batch")
        assert grant[field] == grant["context"] + grant["context_subset"] == [{"name": "tenant", "value": AWKWARD}]
        act("keys/revoke-grant", grant=grant["id"], confirm=f"revoke {grant['id'][:8]}")
    assert not read("keys/grants")["items"]


def check_failures(dev: Session) -> None:
    total = dev.call("keys/list")["total"]
    key, again = (dev.call("keys/create", rotation_days=90, request_id="click-1") for _ in range(2))
    assert key == again and not key["warnings"]
    grant = {"key": key["id"], "grantee": "nobody", "operations": ["Encrypt"], "request_id": "click-2"}
    results = [dev.call("keys/grant", **grant) for _ in range(2)]
    assert results[0] == results[1] and "nobody" in results[0]["warnings"][0]
    assert to_ids(dev.call("keys/grants", key=key["id"])["items"]) == [results[0]["id"]]
    for parameters in [{"alias": "payments"}, {"policy": "{"}, {"tags": ["aws:reserved=1"]}]:
        assert "error" in dev.attempt("keys/create", rotation_days=90, **parameters), parameters
    refused("conclave key create --spec HMAC_256 --usage GENERATE_VERIFY_MAC --rotation-days 90", "only a symmetric")
    assert dev.call("keys/list")["total"] == total + 1
    ok("a repeated request creates nothing twice, and a refused creation leaves no key")

    parameters = {"rotation_days": 90, "policy": write_policy({"Action": "kms:EnableKeyRotation"})}
    [warning] = dev.call("keys/create", **parameters)["warnings"]
    assert "The key exists" in warning and "kms:EnableKeyRotation" in warning, warning
    command = dev.call("command", action="keys/create", parameters=parameters)
    refused(in_shell(command), "is created, but still needs `conclave key rotation enable")
    assert dev.call("keys/list")["total"] == total + 3
    ok("if only the rotation is refused, the console and the command say that the key exists")

    stale = {"key": key["id"], "alias": "payments", "change": "delete", "confirm": "remove alias/payments"}
    assert dev.attempt("keys/alias", **stale)["error"]["name"] == "NotDone"
    assert dev.call("keys/show", key="alias/payments")["id"] != key["id"]
    ok("an old page cannot remove an alias that now belongs to another key")
