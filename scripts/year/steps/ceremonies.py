"""The work of the share holders, beside promotions and restores."""

import shutil

from lib.harness import hsm
from year.clients.rights import Right
from year.deployment.commands import insist
from year.deployment.domain import BACKUPS, GUEST, LONG_TIMEOUT, OPERATOR
from year.steps.context import Context
from year.steps.faults import killed
from year.steps.routine import DRILL_FLAGS


def replace_node(context: Context) -> None:
    """docs/guides/nodes.md"""
    name = context.random.choice(context.eu.serving)
    context.eu.kill(name)
    context.deployment.open_safes()
    operator, arguments = context.eu.start_new_machines([name])
    # Soon after a restart, the others may not have verified their audit history yet.
    insist(operator, f"node replace {arguments}")


def change_members(context: Context) -> None:
    """docs/guides/nodes.md. A node misses an admission, a removal and its new root key, and must open by itself."""
    context.deployment.open_safes()
    eu = context.eu
    absent = context.random.choice(eu.serving)
    with killed(eu, absent) as proof:
        context.note(proof)
        guest = eu.start_guest(eu.region_of[absent])
        member = eu.nodes[eu.serving[0]]
        operator = eu.cluster.client(member, guest).at(member.api)
        operator.call(f"node add {GUEST}={guest.peer} {eu.shares} {LONG_TIMEOUT}")
        context.load.encrypt_with_all()
        # A removal waits for the verified audit history too.
        insist(operator, f"node remove {GUEST} {LONG_TIMEOUT}")
        guest.stop()
        context.load.encrypt_with_all()


def let_operator_leave(context: Context) -> None:
    """docs/guides/rekeying.md. The operator has held a share."""
    context.deployment.open_safes()
    eu = context.eu
    rights = context.rights
    name = rights.new_name("dana")
    eu.create_principal(name, "operator")
    roles = Right(name, rights.running(name, "principal list"), f"principal remove {name}", "DeletePrincipal", name)
    shutil.copy(eu.folder / f"shares-{eu.generation}/operator-share-1", eu.folder / f"{name}.share")
    proof = rights.running(OPERATOR, f"operator prove --share-file {name}.share")
    share = Right(f"the share of {name}", proof, revocation="", action="DealOperatorShares", marker="")
    rights.prove(roles)
    rights.prove(share)
    eu.admin.call(f"certificate revoke --file pki/{name}.pem --reason 'has left'")
    rights.revoke(roles)
    eu.replace_shares()
    rights.record_revocation(share)
    context.deployment.link()


def drill_restore(context: Context) -> None:
    """docs/guides/drills.md"""
    context.deployment.open_safes()
    eu = context.eu
    source = f"--from {BACKUPS} --key {context.deployment.keys['ledger']} --region {eu.regions[0]}"
    # The token of a node stands in for a spare one.
    machine = eu.nodes[eu.serving[0]].folder
    stores = f"--key-stores {machine.name}/conclave.toml"
    eu.admin.with_env(**hsm.configure(machine)).call(f"drill restore {source} {stores} {DRILL_FLAGS} {eu.shares}")
