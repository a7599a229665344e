"""Runs the checks of all Python clients and command-line tools against a cluster that `conclave dev` started.

Arguments select modules by name, such as `tools.terraform`.
"""

import importlib
import sys
import time

import harness

# The first module creates the keys for the later modules. The last module kills a node.
MODULES = """keys usage names importing errors policies grants retries edge_cases malformed.hostile malformed.flood
    encryption_sdk guide tools.command_line tools.terraform tools.mongodb tools.signatures
    examples.customer_keys examples.tokens tools.kubernetes""".split()

began = time.monotonic()
for name in sys.argv[1:] or MODULES:
    for section in importlib.import_module(name).SECTIONS:
        harness.section(section)
seconds = time.monotonic() - began
print(f"Python: {harness.passed} checks held, {len(harness.failures)} failed, in {seconds:.0f} s")
sys.exit(1 if harness.failures else 0)
