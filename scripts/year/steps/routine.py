"""The steps of ordinary months."""

from collections.abc import Iterable
from contextlib import closing

from lib.harness import web
from lib.harness.client import Json, encode
from lib.harness.waiting import HarnessError, wait_for
from year.clients.rights import Right
from year.deployment.commands import insist
from year.deployment.domain import BACKUPS, OPERATOR
from year.deployment.setup import KEYS, RULE_NAME, SHOP_KEY, STANDBY
from year.history import Loss, Sighting, select
from year.steps.context import Context

# The aliases of the keys that can rotate.
SYMMETRIC_KEYS = [alias for alias in KEYS if alias != "oaep"] + [SHOP_KEY]
KEYS_PER_ROTATION = 3
RIGHTS_PER_REVOCATION = 3
# Speed is not the subject, and the machine is busy.
DRILL_FLAGS = "--rto 10m --report-dir drills"
PADDING_BYTES = 8_000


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


def replace_node(context: Context) -> None:
    """docs/guides/nodes.md"""
    name = context.random.choice(context.eu.serving)
    context.eu.kill(name)
    operator, arguments = context.eu.start_new_machines([name])
    # Soon after a restart, the others may not have verified their audit history yet.
    insist(operator, f"node replace {arguments}")


def let_operator_leave(context: Context) -> None:
    """docs/guides/rekeying.md. The operator has held a share."""
    eu = context.eu
    rights = context.rights
    name = rights.new_name("dana")
    eu.create_principal(name, "operator")
    roles = Right(name, rights.running(name, "principal list"), f"principal remove {name}", "DeletePrincipal", name)
    proof = rights.running(OPERATOR, f"operator prove --share-file shares-{eu.generation}/operator-share-1")
    share = Right(f"the share of {name}", proof, revocation="", action="DealOperatorShares", marker="")
    rights.prove(roles)
    rights.prove(share)
    eu.admin.call(f"certificate revoke --file pki/{name}.pem --reason 'has left'")
    rights.revoke(roles)
    eu.replace_shares()
    rights.record_revocation(share)
    context.deployment.link()


def drill(context: Context) -> None:
    """docs/guides/drills.md"""
    eu = context.eu
    target = context.random.choice(["leader", f"region {eu.region_of[STANDBY]}"])
    eu.back_up()
    insist(eu.admin, f"drill {target} --check")
    eu.admin.call(f"drill {target} --duration 10s --baseline 1s {DRILL_FLAGS}")


def drill_restore(context: Context) -> None:
    """docs/guides/drills.md"""
    eu = context.eu
    # The journal still has the keys that a promotion has given up, and no present share opens them.
    if select(context.history.events(), Loss):
        eu.move_old_journal_objects()
    eu.back_up()
    source = f"--from {BACKUPS} --key {context.deployment.keys['invoices']} --region {eu.regions[0]}"
    eu.admin.call(f"drill restore {source} {DRILL_FLAGS} {eu.shares}")


def archive(context: Context) -> None:
    """docs/guides/audit.md"""
    admin = context.eu.admin
    _fill_segment(context)
    context.eu.back_up()
    context.archives.append(context.export_log("archive"))
    line = f"audit archive --yes --in {' '.join(context.archives)}"
    # Shipping must catch up, and a majority of the clocks must pass the time of the last entry.
    wait_for("the archiving", lambda: insist(admin, line)["removed"], pause_secs=1)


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


def _fill_segment(context: Context) -> None:
    """Only a full segment of the audit log can be archived. Large encryption contexts fill one soon."""
    node = context.eu.nodes[context.eu.settle()["leader"]]
    client = context.eu.admin.at(node.api)
    key = context.deployment.keys["invoices"]
    # A packed entry has each text once, so the two contexts differ.
    source = {"source": "s" * PADDING_BYTES}
    destination = {"destination": "d" * PADDING_BYTES}

    def newest_segment() -> str:
        return max(path.name for path in node.folder.glob("data/domains/*/audit/*.seg"))

    with closing(web.Connections()) as connections:

        def call(operation: str, **request: Json) -> Json:
            response = web.call_aws(client, operation, request, connections=connections)
            if "__type" in response:
                raise HarnessError(f"{operation} failed: {response}")
            return response

        blob = call("Encrypt", KeyId=key, Plaintext=encode(b"hello"), EncryptionContext=source)["CiphertextBlob"]
        segment = newest_segment()
        while newest_segment() == segment:
            call(
                "ReEncrypt",
                CiphertextBlob=blob,
                SourceEncryptionContext=source,
                DestinationKeyId=key,
                DestinationEncryptionContext=destination,
            )
