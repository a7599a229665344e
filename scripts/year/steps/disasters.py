"""Promotions and restores, as docs/guides/lose-a-region.md and restore.md describe them.

Before each disaster, the domain makes changes that the standby or the backup lacks.
"""

import json
import re
import shutil
import time
from collections.abc import Sequence
from contextlib import nullcontext

from lib.harness.client import Json
from lib.harness.waiting import HarnessError, wait_for
from year.clients.load import wait_for_verdict
from year.clients.protocol import ask
from year.clients.rights import Right
from year.deployment.commands import insist, read_verdict
from year.deployment.domain import ADMIN, ARCHIVE, BACKUPS
from year.deployment.network import CLIENTS, Cut
from year.deployment.setup import HOME_NODES, STANDBY
from year.history import Mark, Phase, Verdict
from year.judge.invariants import read_losses
from year.judge.promises import Promise, judge_history, require
from year.steps.context import Context
from year.steps.limits import check_exhausted, exhaust_limit
from year.steps.routine import SYMMETRIC_KEYS, rotate

# The old nodes ask for their removal every 5 s. Only a node that never stops reaches the limit.
OLD_GROUP_SECS_MAX = 90
# A leader lists the journal when it is elected, and then every ten minutes.
JOURNAL_LISTING_SECS_MAX = 720


def promote(context: Context) -> None:
    """The home region is only cut off, and the journal has its last changes. So none of them may be lost."""
    eu = context.eu
    witness = context.rights.give("role")
    limited = exhaust_limit(context)
    border = _leave_standby_behind(context)
    from_clients = Cut(eu.hosts_of(HOME_NODES), [CLIENTS])
    from_link = Cut(eu.hosts_of(HOME_NODES), list(context.us.hosts.values()))
    _promote_standby(context, has_journal=True)
    _repair(context, _list_lost_changes(context), is_replayed=True)
    check_exhausted(context, limited)
    context.rights.revoke(witness)

    # An application would reach the old group now, which is the case that the guide cannot prevent.
    with context.load.paused():
        from_clients.end()
        _watch_old_group_stop(context, witness, border)
        eu.kill(*HOME_NODES)
    from_link.end()
    _fail_back(context)
    _give_up_keys_of_old_group(context)


def promote_with_loss(context: Context) -> None:
    """The home region is gone, and the journal is out of reach. Only the listed material may be lost."""
    border = _leave_standby_behind(context)
    context.eu.kill(*HOME_NODES)
    border.end()
    _promote_standby(context, has_journal=False)
    changes = _list_lost_changes(context)
    for loss in read_losses(changes, time.time()):
        # The replica brings these versions back.
        if loss.key != context.deployment.keys["orders"]:
            context.history.add(loss)
    _repair(context, changes, is_replayed=False)
    _fail_back(context)
    # The journal still has the keys that the promotion has given up, and no present share opens them.
    context.eu.move_old_journal_objects()


def restore(context: Context) -> None:
    """All machines are gone. The journal has their last changes, so the clients are neither held nor repaired."""
    eu = context.eu
    rights = _prepare(context)
    _make_changes(context, rights)
    export = context.export_log("history")
    _record_loss(context, "all machines")
    # No revoked right may work at any moment.
    context.history.add(Mark(Phase.CHANGES_REPEATED, "none"))
    eu.kill(*eu.nodes)

    first, *others = eu.nodes
    line = f"backup restore {BACKUPS} --history {export} --audit-archive {ARCHIVE} --yes {eu.shares}"
    report = eu.call_on_machine(eu.install(first), line)
    require(Promise.RIGHTS, context.rights.find_undone_revocations(report["undone"]["changes"]))
    _finish_recovery(context, first)
    context.rights.probe_all()
    context.load.encrypt_with_all()
    context.load.read()
    judge_history(context.history.events())
    _add_nodes(context, others)
    _return_to_normal(context)


def _record_loss(context: Context, what: str) -> None:
    context.history.add(Mark(Phase.LOST, what))
    context.deployment.open_safes()


def _prepare(context: Context) -> list[Right]:
    """Gives a right of each kind, and waits until all nodes have it."""
    eu = context.eu

    def is_partial() -> bool:
        return any(it["code"] == "audit-history-partial" for it in read_verdict(eu.admin, "doctor")["problems"])

    wait_for("the audit history of the new nodes", lambda: not is_partial(), pause_secs=1)
    rights = [context.rights.give(kind) for kind in context.rights.kinds]
    # The client will fall back on this pair, which must outlast the recovery.
    context.deployment.app.call("certificate renew")
    index = max(_applied_indexes(context))
    wait_for("all nodes to apply the log", lambda: min(_applied_indexes(context)) >= index)
    return rights


def _applied_indexes(context: Context) -> list[int]:
    return [node["applied_index"] for node in context.eu.settle()["nodes"]]


def _make_changes(context: Context, rights: Sequence[Right]) -> None:
    """Afterwards, each client but that of PKCS#11 has a ciphertext under new material."""
    for right in rights:
        context.rights.revoke(right)
    context.deployment.app.call("certificate renew")
    rotate(context, SYMMETRIC_KEYS)
    context.create_pinned_key()
    context.load.encrypt_with_all()


def _leave_standby_behind(context: Context) -> Cut:
    eu = context.eu
    rights = _prepare(context)
    border = Cut(eu.hosts_of(HOME_NODES), [eu.hosts[STANDBY]])
    eu.serving = HOME_NODES
    context.history.add(Mark(Phase.FAULT, border.wait_for_effect()))
    _make_changes(context, rights)
    _record_loss(context, "the home region")
    return border


def _promote_standby(context: Context, has_journal: bool) -> None:
    eu = context.eu
    standby = eu.nodes[STANDBY]
    standby.stop()
    line = f"standby promote --hold-clients --switched-off {','.join(HOME_NODES)} {eu.shares} --timeout 60"
    repository = eu.folder / BACKUPS
    moved = repository.rename(repository if has_journal else repository.with_name("unmounted"))
    eu.call_on_machine(standby, line)
    moved.rename(repository)
    _finish_recovery(context, STANDBY)
    for name in HOME_NODES:
        eu.operator.call(f"certificate revoke --file {eu.nodes[name].folder.name}/{name}.pem")


def _finish_recovery(context: Context, name: str) -> None:
    eu = context.eu
    eu.serving = [name]
    eu.cluster.start(eu.nodes[name])
    if eu.operator.call(f"recover finish {eu.shares}")["restoring_keys"]:
        insist(eu.operator, "principal list")
    eu.settle()


def _list_lost_changes(context: Context) -> list[Json]:
    """Reads a copy of each old disk, because either may have the last write."""
    eu = context.eu
    changes = []
    for name in HOME_NODES:
        node = eu.nodes[name]
        copy = context.new_file_name(f"old-{name}")
        with eu.paused(name) if node.process else nullcontext():
            shutil.copytree(node.folder / "data", eu.folder / copy)
        changes += eu.operator.call(f"standby lost-changes --data-dir {copy} {eu.shares}")["changes"]
        shutil.rmtree(eu.folder / copy)
    return changes


def _repair(context: Context, changes: Sequence[Json], is_replayed: bool) -> None:
    """Repeats the listed revocations, and lets the clients in."""
    eu = context.eu
    operator = eu.operator
    operator.call(f"access request key-administrator --for 1h --reason repair {eu.shares}")
    repeated = context.rights.repeat_revocations(changes)
    operator.call("access end key-administrator")
    context.note(f"{repeated} revocations among {len(changes)} lost changes are repeated", Phase.CHANGES_REPEATED)
    operator.call("recover admit-clients")

    context.rights.probe_all()
    judge_history(context.history.events())
    if repeated and is_replayed:
        raise HarnessError(f"{repeated} saved revocations are listed as undone")
    if not repeated and not is_replayed:
        raise HarnessError("the disaster has undone no revocation, so it proves nothing")
    context.create_pinned_key()
    # No client needs an operator, although some have lost their session or their newest certificate.
    context.load.encrypt_with_all()


def _watch_old_group_stop(context: Context, witness: Right, border: Cut) -> None:
    """The old nodes have not heard that `witness` is revoked. They must stop once they reach the promoted node."""
    for name in HOME_NODES:
        _wait_until_old_node_serves(witness, name)
    # The old group still reaches the repository, so the journal gets a key that the promotion has not read.
    insist(context.eu.application(ADMIN).at(context.eu.nodes[HOME_NODES[0]].api), "key create")
    border.end()
    deadline = time.monotonic() + OLD_GROUP_SECS_MAX
    while (running := [it for it in HOME_NODES if not _is_sealed(context, it)]) and time.monotonic() < deadline:
        time.sleep(1)
    for name in HOME_NODES:
        context.rights.probe(witness, name)
    judge_history(context.history.events())
    if running:
        raise HarnessError(f"the old nodes {running} have not wiped their keys")


def _wait_until_old_node_serves(witness: Right, name: str) -> None:
    """The control, which stays out of the history."""
    wait_for_verdict(f"the old node {name} to serve", lambda: ask(lambda: witness.use(name)), Verdict.OK)


def _is_sealed(context: Context, name: str) -> bool:
    eu = context.eu
    printed = eu.cluster.client(eu.nodes[name]).attempt("operator status --timeout 10").stdout
    return bool(printed) and any((it["id"], it["state"]) == (name, "sealed") for it in json.loads(printed)["nodes"])


def _fail_back(context: Context) -> None:
    """As the guide says, the old data of the standby is wiped in the end."""
    _add_nodes(context, HOME_NODES)
    _return_to_normal(context)
    for old_data in (context.eu.nodes[STANDBY].folder / "data").glob("before-promotion-*"):
        shutil.rmtree(old_data)


def _give_up_keys_of_old_group(context: Context) -> None:
    """`doctor` must name the objects that the old group has saved since the promotion."""

    def find_objects() -> re.Match[str] | None:
        problems = read_verdict(context.eu.admin, "doctor")["problems"]
        message = "".join(it["message"] for it in problems if it["code"] == "journal-objects-kept")
        return re.search(r"log indexes (\d+) to (\d+); this domain may lack keys", message)

    found = wait_for("`journal-objects-kept`", find_objects, JOURNAL_LISTING_SECS_MAX, pause_secs=2)
    context.note(f"doctor names the old group's journal objects, {found[1]} to {found[2]}")
    context.eu.move_journal_objects(range(int(found[1]), int(found[2]) + 1))


def _add_nodes(context: Context, names: Sequence[str]) -> None:
    eu = context.eu
    operator, arguments = eu.start_new_machines(names)
    operator.call(f"node add {arguments}")
    eu.serving = list(eu.nodes)
    eu.settle()


def _return_to_normal(context: Context) -> None:
    """Replaces the shares that the operator has seen, and follows docs/guides/lose-a-domain.md for the link."""
    context.eu.replace_shares()
    context.deployment.link()
    context.load.encrypt_with_all()
    context.deployment.settle()
    context.history.add(Mark(Phase.RECOVERED))
    context.load.read()
