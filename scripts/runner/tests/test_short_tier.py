"""The real rows of the short tier, with stand-ins for Cargo and for the programs that the rows call."""

import re

from runner import table
from runner.tests.clone import REPORT, STAND_IN, CloneTest

SUMMARY = "Summary [ 1.0s] 2 tests run: 2 passed"
CARGO = f"""
{REPORT}
if [[ "$*" == *checks* ]]; then
  [ "$RUSTC_WORKSPACE_WRAPPER" = "$PWD/scripts/lib/checks-rustc" ] || exit 1
  [ -z "${{WARNS:-}}" ] || echo 'warning: `conclave-kms` (lib) generated 1 warning' >&2
fi
if [ "$1" = build ] && [ -n "${{USES_MAKE:-}}" ]; then make; fi
if [[ "$*" == *--skip* ]] && [ -n "${{USES_NPM:-}}" ]; then npm; fi
if [ "$1 $2" = "nextest run" ]; then
  report '!! A test skips a part'
  echo '{SUMMARY}' >&2
fi
{STAND_IN}
"""


class ShortTier(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.stand_in_for(table.SHORT)
        self.write_program(self.root / "target/checks/jepsen", STAND_IN)
        self.write_program(self.work / "bin/cargo", CARGO)
        self.write_program(self.work / "bin/clippy-driver", "")

    def test_all_rows_run_and_nextest_has_its_closing_line(self) -> None:
        passed = [f"passed {check.name}\n" for check in table.SHORT]
        lines = [re.escape(f"\n{SUMMARY}\n"), "!! tests: A test skips a part", *passed]
        self.expect("test --short", 0, None, *lines, CI="true")

    def test_each_failure_fails_the_run(self) -> None:
        failures = {
            "--test promises": "readme",
            "cargo fmt": "sources",
            "cargo build": "build",
            "nextest run": "tests",
            "gate check": "releases",
        }
        for call, name in failures.items():
            self.expect("test --short", 1, None, f"FAILED {name}\n", "FAILED in total", FAIL=call)

    def test_a_build_that_calls_make_fails(self) -> None:
        self.expect("test --short", 1, None, "but called: make", "not run tests", USES_MAKE="1")

    def test_the_readme_command_may_not_call_npm(self) -> None:
        self.expect("test --short", 1, None, "but called: npm", "FAILED readme", USES_NPM="1")

    def test_a_lint_fails_the_short_tier_but_not_the_readme_command(self) -> None:
        self.expect("test --short", 1, None, "passed readme", "FAILED build", WARNS="1")
