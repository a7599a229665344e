"""Runs one lane in a network namespace that scripts/checks/aws-links has made. Usage: run.py LANE DIRECTORY"""

import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import responses
import stories
from copies import Copies, Cut
from domains import Domains, expect
from provider import Terraform


def create_key(domains, cut, origin="AWS_KMS", **options):
    created = domains.kms[domains.names[0]].create_key(MultiRegion=True, Origin=origin)
    return Copies(domains, created["KeyMetadata"]["KeyId"], cut, **options)


def short(domains, cut):
    home = domains.names[0]
    responses.check(domains)
    key = create_key(domains, cut, is_hurried=True)
    stories.replicate(key)
    stories.rotate(key, home, 1)
    stories.hand_over(key, home, 2)
    stories.promote(key, home, 2)


def change_and_lose_the_primary(key):
    """Leaves the primary in the first domain, and returns the current version."""
    home, away = key.domains.names
    stories.rotate(key, home, 1)
    stories.hand_over(key, home, 2)
    stories.rotate(key, away, 2)
    return stories.promote(key, home, 3)


def full(domains, cut):
    key = create_key(domains, cut)
    stories.replicate(key)
    version = change_and_lose_the_primary(key)
    stories.schedule_deletion(key, version)
    stories.destroy(key, version)
    stories.import_and_rotate(create_key(domains, cut, "EXTERNAL"))


def with_terraform(domains, cut):
    terraform = Terraform(domains)
    apply = partial(terraform.run, "keys", "apply", "-auto-approve")
    # Without a link, the replica fails, and only the primary remains.
    domains.wire.cut()
    try:
        apply()
    except RuntimeError as error:
        expect(str(error), "does not answer" in str(error), True)
    else:
        raise AssertionError("Terraform has created a replica without a link")
    domains.wire.heal()
    (primary,) = domains.kms[domains.names[0]].list_keys()["Keys"]
    key = Copies(domains, primary["KeyId"], cut, terraform=terraform)
    key.settle("the failed apply", dict(zip(domains.names, ("Enabled primary+0 v1", "absent"), strict=True)))

    # The provider waits for the replica, so the link must heal during the call.
    key.is_hurried = True
    stories.replicate(key, call=apply)
    key.is_hurried = False
    version = change_and_lose_the_primary(key)
    terraform.run("keys", "plan", "-detailed-exitcode")
    domains.wire.cut()
    terraform.run("keys", "destroy", "-auto-approve")
    stories.destroy(key, version)


@dataclass
class Lane:
    run: object
    cut: Cut
    nodes: int = 1
    is_silent: bool = False
    # The AWS provider refuses an ARN whose region does not look like a region of AWS.
    names: tuple = ("eu-central-1", "us-east-1")


LANES = {
    "short": Lane(short, Cut.COMMITTED),
    "uncut": Lane(full, Cut.NEVER, names=("eu", "us")),
    "before": Lane(full, Cut.BEFORE),
    "committed": Lane(full, Cut.COMMITTED, nodes=3),
    "delivered": Lane(full, Cut.DELIVERED),
    "silent": Lane(full, Cut.COMMITTED, is_silent=True),
    "terraform": Lane(with_terraform, Cut.COMMITTED),
}

if __name__ == "__main__":
    lane = LANES[sys.argv[1]]
    with Domains() as domains:
        domains.start(Path(sys.argv[2]), lane.names, lane.nodes, lane.is_silent, has_fake_clock=lane.run is not short)
        lane.run(domains, lane.cut)
