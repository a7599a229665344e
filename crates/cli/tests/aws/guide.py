"""Runs the code in docs/guides/aws-clients.md, and checks the table in docs/aws-compatibility.md against the nodes."""

import re
import subprocess
import sys

from harness import DOCS, NODES, blocks, expect, expect_that, post

DOCUMENT = DOCS / "aws-compatibility.md"


def rows():
    """Every operation in the table, with its support status."""
    return re.findall(r"^\| (\w+) \| (works|unsupported) \|", DOCUMENT.read_text(), re.MULTILINE)


def python_of_the_guide_runs():
    """The code blocks form a single program."""
    code = "".join(blocks("aws-clients.md", "python"))
    expect_that("there is some", "boto3" in code and "aws_encryption_sdk" in code)
    ran = subprocess.run([sys.executable, "-"], input=code, text=True, capture_output=True, check=False)
    expect_that("it ends well", ran.returncode == 0, ran.stderr)


def the_table_is_what_nodes_answer():
    expect("every operation has a row", sorted(dict(rows())), sorted(operations()))
    for operation, _ in rows():
        response = post("{}", f"TrentService.{operation}")
        known = response.status == 200 or response.json()["__type"] != "UnknownOperationException"
        expect(f"the nodes know {operation}", known, True)


def operations():
    """The operations known to boto3."""
    return NODES[0].meta.service_model.operation_names


SECTIONS = [python_of_the_guide_runs, the_table_is_what_nodes_answer]
