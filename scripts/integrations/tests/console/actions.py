"""Walks the console's table of actions, and tries each as somebody who must be refused."""

import copy
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import ok, refused
from integrations.tests.console.service import add_issuer, in_shell, sign_trust
from integrations.tests.console.session import Session, start_console

DENIED = "AccessDeniedException"
NOT_FOUND = "NotFoundException"
NOT_DONE = "NotDone"
FOREIGN_NAME = "ValidationException"
# The action names nothing that exists, so it succeeds in the caller's own account.
IN_OWN_ACCOUNT = None
FIRST_ACCOUNT = "000000000000"
OTHER_ACCOUNT = {"CONCLAVE_CLIENT_CERT": "demo/pki/shop.ada.pem", "CONCLAVE_CLIENT_KEY": "demo/pki/shop.ada.key"}
ENCRYPT = {"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"}
READS = ("List", "Get", "Describe", "Search")


@dataclass
class Attempt:
    """An action on something of the first account, and the names of the errors that it must end with."""

    parameters: dict[str, Any] = field(default_factory=dict)
    phrase: str = ""
    # For an auditor of the first account, in the console and with the equivalent command.
    without_right: str = DENIED
    # For a person of a further account, who has every role there.
    other_account: str | None = DENIED


def list_attempts(cluster: Cluster, dev: Session, key: dict[str, Any]) -> list[tuple[str, Attempt]]:
    """Has an entry for each row of crates/console/src/api/table.rs. Needs an issuing CA with the rule of two people."""
    arn = key["arn"]
    stored = dev.call("policies/show", key=arn)
    Path("loans.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": ENCRYPT}))
    conclave("role create loans --policy loans.json")
    role = {"role": "loans", "policy": "loans"}
    role_policy = dev.call("policies/show", **role)
    cluster.create_principal("loans", "loans")
    serial = audit("--principal dev --action CreateRole")[0]["certificate_serial"]
    trust = {"role": "loans", "issuer": "ci", "subject": "job"}
    add_issuer(cluster)
    sign_trust(cluster, [step["lines"] for step in dev.call("services/trust", **trust)])
    refused("conclave certificate token waiting --role loans", "second person")
    [request] = dev.call("approvals/list")
    token = {"name": "next", "roles": ["key-user"], "replace": False, "lifetime_seconds": 3600}
    grant = {"key": arn, "grantee": "loans", "operations": ["Encrypt"]}
    grant_id = dev.call("keys/grant", **grant)["id"]
    dev.call("keys/create", alias="movable")
    plan = {"kind": "leader", "target": "", "seconds": 3}
    table = {
        "keys/create": [Attempt({"tags": ["team=loans"], "rotation_days": 90}, other_account=IN_OWN_ACCOUNT)],
        "keys/set-rotation": [Attempt({"key": arn, "days": days}) for days in (90, None)],
        "keys/tag": [Attempt({"key": arn, "tags": ["team=loans"]})],
        "keys/untag": [Attempt({"key": arn, "name": "team"})],
        "keys/set-description": [Attempt({"key": arn, "description": "loans"})],
        "keys/alias": [
            Attempt({"key": arn, "alias": "loans", "change": "create"}),
            Attempt({"key": arn, "alias": "movable", "change": "move"}, f"move to {arn[:8]}"),
            Attempt(
                {"key": arn, "alias": "payments", "change": "delete"}, "remove alias/payments", other_account=NOT_FOUND
            ),
        ],
        "keys/grant": [Attempt(grant)],
        "keys/revoke-grant": [Attempt({"key": arn, "grant": grant_id}, f"revoke {grant_id[:8]}")],
        "keys/replicate": [Attempt({"key": arn, "to": "us"}, f"replicate {arn[:8]}")],
        "keys/change": [
            Attempt({"key": arn, "change": verb}, f"{verb} {arn[:8]}")
            for verb in ["rotate", "enable", "disable", "delete", "keep"]
        ],
        "policies/save": [
            Attempt({"draft": {"target": {"key": arn}, "text": stored}, "stored": stored}, f"save {arn[:8]}"),
            Attempt(
                {"draft": {"target": role, "text": role_policy}, "stored": role_policy},
                "save loans",
                other_account=NOT_FOUND,
            ),
        ],
        "services/create": [
            Attempt({"name": "next", "rights": {"keys": [arn], "actions": ["Encrypt"]}}, other_account=IN_OWN_ACCOUNT)
        ],
        "roles/delete": [Attempt({"role": "loans"}, "delete loans", other_account=NOT_FOUND)],
        "roles/trust": [Attempt(trust | {"subject": "next"}, "trust loans", other_account=NOT_FOUND)],
        "roles/distrust": [Attempt(trust | {"claims": {}}, "distrust loans", other_account=NOT_FOUND)],
        "principals/create": [Attempt({"name": "next", "roles": ["key-user"]}, other_account=FOREIGN_NAME)],
        "principals/set-roles": [
            Attempt({"name": "loans", "roles": [], "stored": ["loans"]}, "change loans", other_account=NOT_FOUND)
        ],
        "principals/remove": [Attempt({"name": "loans"}, "remove loans", other_account=NOT_FOUND)],
        "certificates/token": [
            Attempt(token),
            Attempt(
                token | {"name": "loans", "roles": ["loans"], "replace": True}, "replace loans", other_account=NOT_DONE
            ),
        ],
        "certificates/revoke": [Attempt({"name": "dev", "serial": serial, "reason": "-"}, f"revoke {serial[:8]}")],
        "approvals/approve": [
            Attempt(
                {"id": request["id"], "digest": request["digest"]},
                f"approve {request['id'][:8]}",
                without_right=NOT_DONE,
                other_account=NOT_DONE,
            )
        ],
        "approvals/reject": [Attempt({"id": request["id"]}, other_account=NOT_FOUND)],
        "drills/start": [Attempt({"plan": plan}, "drill leader")],
        "drills/abort": [Attempt()],
    }
    assert set(table) == set(dev.call("session")["actions"]) and all(table.values()), "each action needs an Attempt"
    return [(name, attempt) for name, entries in table.items() for attempt in entries]


def check_actions(cluster: Cluster, dev: Session, key: dict[str, Any]) -> None:
    attempts = list_attempts(cluster, dev, key)
    auditor = Session(start_console(cluster.create_principal("ida", "auditor")))
    neighbour = Session(start_console(OTHER_ACCOUNT))
    foreign_page = copy.copy(dev)
    foreign_page.headers = dev.headers | {"Origin": "https://other.example"}

    start = conclave("audit status")["size"]
    for name, attempt in attempts:
        assert_ends_with(foreign_page, name, attempt, "Forbidden")
        assert_ends_with(auditor, name, attempt, attempt.without_right)
        if attempt.other_account is not IN_OWN_ACCOUNT:
            assert_ends_with(neighbour, name, attempt, attempt.other_account)
    assert not list_changes(start), list_changes(start)
    assert not neighbour.call("approvals/open"), "another account has opened an approval request"
    ok("each action is refused from a foreign origin, without its right, and for another account")

    for name, attempt in attempts:
        if attempt.other_account is IN_OWN_ACCOUNT:
            start = conclave("audit status")["size"]
            assert_ends_with(neighbour, name, attempt, None)
            changes = list_changes(start)
            assert changes and FIRST_ACCOUNT not in str([it["resources"] for it in changes]), (name, changes)
    ok("what another account creates stays in that account")


def check_commands_without_right(cluster: Cluster, dev: Session, key: dict[str, Any]) -> None:
    auditor = cluster.create_principal("ida", "auditor")
    for name, attempt in list_attempts(cluster, dev, key):
        command = dev.call("command", action=name, parameters=attempt.parameters)
        script = f'conclave() {{ command conclave --output json "$@"; }}\n{command}'
        refused(in_shell(script), attempt.without_right, auditor)
    ok("without the right, the command of each action ends with the same error as the action")


def assert_ends_with(session: Session, name: str, attempt: Attempt, error: str | None) -> None:
    outcome = session.attempt(name, **attempt.parameters, confirm=attempt.phrase)
    assert outcome.get("error", {}).get("name") == error, (name, attempt, outcome)


def list_changes(start: int) -> list[Any]:
    """The entries of the three people's successful changes, from the index `start` on."""
    return [
        entry
        for entry in audit("--outcome success --limit 10000")
        if entry["index"] >= start
        and entry["principal"] in ("dev", "ida", "shop.ada")
        and not entry["action"].startswith(READS)
    ]
