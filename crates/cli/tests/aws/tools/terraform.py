"""Terraform's AWS provider: create, plan without drift, change and destroy."""

import os
import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from botocore.exceptions import ClientError
from harness import blocks, expect, node
from tools.ways import CLUSTER, GUIDE, WAYS

KEYS = 9


def states(description):
    found = []
    for key in node().get_paginator("list_keys").paginate().search("Keys[].KeyId"):
        try:
            metadata = node().describe_key(KeyId=key)["KeyMetadata"]
        except ClientError as error:
            # Earlier sections leave keys whose policy shuts this caller out.
            if error.response["Error"]["Code"] != "AccessDeniedException":
                raise
        else:
            if metadata["Description"] == description:
                found.append(metadata["KeyState"])
    return sorted(found)


def skip(reason):
    """Leaves the reason for the last line of scripts/aws-clients."""
    (CLUSTER / "skipped").write_text(f"Terraform ({reason})")


def life_cycle(way):
    (way.directory / "main.tf").write_text(blocks(GUIDE, "hcl", "Terraform")[0].replace("alias/orders", f"alias/orders-{way.name}"))
    shutil.copy(Path(__file__).with_name("keys.tf"), way.directory)
    installed = os.environ["CONCLAVE_TERRAFORM_DIR"]
    terraform = shlex.quote(f"{installed}/bin/terraform")
    way.run(f"{terraform} init -input=false -no-color -plugin-dir={shlex.quote(installed)}/plugins")
    # The provider waits for AWS's eventual consistency, so all resources should wait at once.
    options = f"-input=false -no-color -parallelism=32 -var prefix={way.name}"
    for number, expected in ((1, ["Enabled"] * KEYS), (2, ["Disabled"] + ["Enabled"] * (KEYS - 1))):
        way.run(f"{terraform} apply -auto-approve {options} -var round={number}")
        way.run(f"{terraform} plan -detailed-exitcode {options} -var round={number}")
        expect(f"{way.name}, round {number}", states(f"{way.name} {number}"), expected)
    way.run(f"{terraform} destroy -auto-approve {options} -var round=2")
    expect(f"{way.name}, destroyed", states(f"{way.name} 2"), ["PendingDeletion"] * KEYS)


def keys_of_every_kind_are_created_changed_and_destroyed():
    if "CONCLAVE_TERRAFORM_DIR" not in os.environ:
        return skip("install micromamba")
    with ThreadPoolExecutor() as threads:
        list(threads.map(life_cycle, WAYS))


SECTIONS = [keys_of_every_kind_are_created_changed_and_destroyed]
