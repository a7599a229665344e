"""The checkers of what an auditor and an operator get: the audit log, the report and `doctor`."""

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from year.history import Revocation

# The changes of rights that the scenario makes. The product's own classes would hide a wrong class.
RIGHTS_ACTIONS = frozenset(
    [
        "AddTrust",
        "AdmitClients",
        "Approve",
        "CreateAccessKey",
        "CreateAccount",
        "CreateAlias",
        "CreateEnrolmentToken",
        "CreateGrant",
        "CreateIssuingCa",
        "CreatePrincipal",
        "CreateRole",
        "DeleteAccessKey",
        "DeletePrincipal",
        "EnableIssuingCa",
        "EndRole",
        "EnrolClient",
        "PutIssuer",
        "RecoverDomain",
        "RemoveTrust",
        "RequestRole",
        "ResumeAccount",
        "RevokeCertificate",
        "RevokeGrant",
        "SetPrincipalRoles",
        "SuspendAccount",
        "TagResource",
        "UntagResource",
    ]
)
# These steps of a procedure change nothing.
QUESTIONS = {"step=begin", "step=check"}
RIGHTS_TABLE = re.compile(r"<h3>Every change of rights</h3>(.*?)(?:<h[23]|\Z)", re.DOTALL)
ENTRY_CELL = re.compile(r">(\d+)</td></tr>")


@dataclass(frozen=True)
class Entry:
    index: int
    principal: str
    action: str
    is_success: bool
    # The resources, and each parameter as NAME=VALUE.
    details: Sequence[str]


def parse_export(lines: Iterable[str]) -> Iterator[Entry]:
    for line in map(json.loads, lines):
        if entry := line.get("entry"):
            details = entry["resources"] + [f"{it['name']}={it['value']}" for it in entry["parameters"]]
            yield Entry(line["index"], entry["principal"], entry["action"], entry["outcome"] == "success", details)


def find_verification_faults(subject: str, result: Mapping[str, Any], first: int | None = None) -> Iterator[str]:
    """`result` is the output of `audit verify`, which must begin at the entry `first`, if one is given."""
    if not result.get("verified"):
        yield f"{subject} does not verify: {result}"
    elif first is not None and result["first"] != first:
        yield f"{subject} begins at entry {result['first']}"
    for node in result.get("nodes", []):
        if not node["agrees"]:
            yield f"{node['id']} does not confirm {subject}: {node['detail']}"


def find_missing_entries(entries: Iterable[Entry]) -> Iterator[str]:
    """`entries` must be the whole log, in any order."""
    for before, index in pairwise([-1, *sorted(it.index for it in entries)]):
        if index != before + 1:
            yield f"neither the archive nor the nodes have the entries {before + 1} to {index - 1}"


def find_unaudited_revocations(entries: Collection[Entry], revocations: Iterable[Revocation]) -> Iterator[str]:
    """The log has either the revocation, or its repetition after a disaster."""
    for revocation in revocations:
        matches = (it for it in entries if it.is_success and it.action == revocation.action)
        if not any(revocation.marker in detail for it in matches for detail in it.details):
            yield f"no entry {revocation.action} ends {revocation.right}"


def find_unshipped_entries(gaps: Mapping[str, Any], has_recovered: bool) -> Iterator[str]:
    """`gaps` is the output of `audit gaps`. Only a recovery gives two events the same index."""
    for gap in gaps["missing"]:
        yield f"the entries {gap['from']} to {gap['to']} were never shipped"
    if gaps["conflicts"] and not has_recovered:
        yield f"the shipped events around the entries {gaps['conflicts']} contradict each other"


def find_unreported_changes(entries: Iterable[Entry], html: str) -> Iterator[str]:
    """`entries` are those that the report in `html` must cover."""
    table = RIGHTS_TABLE.search(html)
    reported = {int(index) for index in ENTRY_CELL.findall(table[1])} if table else set()
    for it in entries:
        is_change = it.is_success and it.action in RIGHTS_ACTIONS and QUESTIONS.isdisjoint(it.details)
        if is_change and it.index not in reported:
            yield f"entry {it.index} ({it.action} by {it.principal}) is missing"


def find_unsolved_problems(result: Mapping[str, Any]) -> Iterator[str]:
    """`result` is the last output of `doctor --strict`."""
    for problem in result["problems"]:
        yield f"{problem['code']} does not end by itself: {problem['message']}. Next: {problem['next_step']}"
    if not result["ok"] and not result["problems"]:
        yield "doctor fails without a problem"
