"""pkcs11-check, a conformance suite for all kinds of tokens, finds no crash, and each failure has a known cause."""

import collections
import json
import re
import subprocess
from pathlib import Path

from integrations.harness.cluster import Cluster
from integrations.harness.processes import ok
from integrations.tests.support.pkcs11 import create_keys, library_path, serve
from integrations.tests.support.pkcs11_library import LIBRARY, Library

NEEDS = [LIBRARY, "pkcs11-check"]
CRASHES = ("crashed", "timeout", "crash_limited", "child_crash", "child_timeout")
# A pattern in the report of a failed test, and the reason why the library behaves so.
CAUSES = {
    "(CK_RV|got) CKR_FUNCTION_NOT_SUPPORTED|Got 0x00000054": "the test needs a function that the library lacks",
    "::test_(public_session_no_private_keys|open_session_is_public)": "a key is visible without a login",
    "::test_(has_(hash|symmetric)_mechanisms|aes_mechanism_(available|present))": "the token has no C_Digest and no AES",
    "::test_(mechanism_count_reasonable|report_all_mechanisms)": "the token lists only the mechanisms of its key",
}


def main() -> None:
    Cluster("--nodes 1")
    create_keys("rsa")
    agent = serve("rsa")
    # The default isolation starts far more processes, and `none` writes an empty report.
    options = ["--module", library_path(), "--pin", "1234", "--skip-slow", "--isolation", "file", "--output", "json"]
    with Path("pkcs11-check.log").open("w") as log:
        # The suite takes longer than the harness allows a command, and its status only says that a test has failed.
        command = ["pkcs11-check", "test", *options, "--output-file", "report/results.json"]
        subprocess.run(command, stdout=log, stderr=log, check=False)
    report = json.loads(Path("report/results.json").read_text())
    summary = report["summary"]
    assert summary["passed"] > 0 and not summary["incomplete"], summary
    assert not any(summary[outcome] for outcome in CRASHES), summary
    assert agent.process.poll() is None and list(Library().slots()) == ["rsa"]
    ok(f"{summary['passed']} tests pass, {summary['skipped']} do not apply, and none crashes the library or the agent")

    causes: collections.Counter[str] = collections.Counter()
    unexplained = []
    for test in (test for unit in report["units"] for test in unit.get("tests", [])):
        if test["outcome"] in ("failed", "error"):
            if cause := next((why for pattern, why in CAUSES.items() if re.search(pattern, json.dumps(test))), None):
                causes[cause] += 1
            else:
                unexplained.append(test["nodeid"])
    assert not unexplained, "see report/results.json for:\n" + "\n".join(unexplained)
    assert causes.total() >= summary["failed"], "the report does not list every failure"
    for cause, count in causes.items():
        ok(f"{count} tests fail: {cause}")
