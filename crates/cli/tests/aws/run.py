"""Runs every check of boto3 and of the AWS Encryption SDK against a cluster that `conclave dev` started."""

import sys
import time

import encryption_sdk
import errors
import grants
import guide
import harness
import importing
import keys
import names
import policies
import retries
import usage
from malformed import flood, hostile

began = time.monotonic()
# The first module creates the keys for the later modules.
for module in (
    keys, usage, names, importing, errors, policies, grants, retries, hostile, flood,
    encryption_sdk, guide,
):  # fmt: skip
    for section in module.SECTIONS:
        harness.section(section)
seconds = time.monotonic() - began
print(f"boto3: {harness.passed} checks held, {len(harness.failures)} failed, in {seconds:.0f} s")
sys.exit(1 if harness.failures else 0)
