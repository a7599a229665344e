"""The steps of ordinary months, which need nothing from the safe."""

import time
from collections.abc import Iterable

from lib.harness.client import Json
from lib.harness.waiting import HarnessError, wait_for
from year.clients.catalog import SHOP_CLIENTS
from year.deployment.commands import insist
from year.deployment.setup import KEYS, RULE_NAME, SHOP, SHOP_KEY, STANDBY
from year.history import Sighting, Suspension
from year.steps.context import Context

# The aliases of the keys that can rotate.
SYMMETRIC_KEYS = [alias for alias in KEYS if alias != "oaep"] + [SHOP_KEY]
KEYS_PER_ROTATION = 3
RIGHTS_PER_REVOCATION = 3
# Speed is not the subject, and the machine is busy.
DRILL_FLAGS = "--rto 10m --report-dir drills"


def serve(context: Context) -> None:
    context.load.read()


def rotate_keys(context: Context) -> None:
    rotate(context, context.random.sample(SYMMETRIC_KEYS, KEYS_PER_ROTATION))
    context.create_pinned_key()


def rotate(context: Context, aliases: Iterable[str]) -> None:
    for alias in aliases:
        _rotate(context, alias)


def revoke_rights(context: Context) -> None:
    rights = context.rights
    for kind in context.random.sample(list(rights.kinds), RIGHTS_PER_REVOCATION):
        rights.revoke(rights.give(kind))


def rotate_root(context: Context) -> None:
    """docs/guides/rekeying.md"""
    for command in ("rotate-root", "rotate-domain-key"):
        context.eu.operator.call(f"operator {command}")
        context.eu.settle()


def drill(context: Context) -> None:
    """docs/guides/drills.md"""
    eu = context.eu
    target = context.random.choice(["leader", f"region {eu.region_of[STANDBY]}"])
    insist(eu.admin, f"drill {target} --check")
    eu.admin.call(f"drill {target} --duration 10s --baseline 1s {DRILL_FLAGS}")


def suspend_team(context: Context) -> None:
    """docs/guides/accounts.md"""
    operator = context.eu.operator
    requested = time.time()
    operator.call(f"account suspend {SHOP} --reason incident --yes")
    since = time.time()
    context.load.wait_for_refusals(SHOP_CLIENTS)
    context.load.encrypt_with_all(without=SHOP_CLIENTS)
    until = time.time()
    operator.call(f"account resume {SHOP}")
    context.history.add(Suspension(SHOP_CLIENTS, requested, since, until))


def try_borders(context: Context) -> None:
    """Tries to move the newest pinned keys abroad, and records where all keys are."""
    eu = context.eu
    us = context.us

    def attempt(line: str, keys: list[str]) -> None:
        """Only a refusal by the rule counts. A key may also be lost."""
        outcome = eu.admin.attempt(line)
        if outcome.code == 0:
            context.history.add(Sighting(f"`{line}`", keys, us.regions))
        elif RULE_NAME not in outcome.stderr and '"NotFoundException"' not in outcome.stderr:
            raise HarnessError(f"`conclave {line}` fails for another reason than the rule: {outcome}")

    # After a disaster, the last but one is from the journal.
    for key in context.pinned_keys[-2:]:
        attempt(f"key untag {key} --tag data", [key])
        attempt(f"key replicate {key} --to {us.name}", [key])
    if eu.safe.is_open:
        attempt(f"domain set --regions {','.join(eu.regions + us.regions)} {eu.shares}", context.pinned_keys[-1:])
    for domain in (eu, us):
        shown = domain.admin.call("domain show")
        regions = sorted({node["region"] for node in shown["nodes"]} | set(shown["placement"]["regions"]))
        keys = [key["key_id"] for key in domain.admin.call("key list")["keys"]]
        context.history.add(Sighting(f"the domain {domain.name}", keys, regions))


def _rotate(context: Context, alias: str) -> None:
    """A new version waits for the journal, and for the replica if the key has one."""
    client = context.deployment.shop_operator if alias == SHOP_KEY else context.eu.admin
    key = context.deployment.keys[alias]

    def describe_if_idle() -> Json:
        described = client.call(f"key describe {key}")
        return None if (described["multi_region"] or {}).get("pending_version") else described

    before = wait_for(f"the last rotation of {alias}", describe_if_idle)
    client.call(f"key rotate {key}")
    if not (before["multi_region"] and context.is_link_cut):
        wait_for(
            f"the new version of {alias}", lambda: client.call(f"key describe {key}")["versions"] > before["versions"]
        )
