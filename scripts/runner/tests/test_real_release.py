"""The real rows of the release and of a timed soak, with stand-ins for Cargo and for the programs that they call."""

import re
import subprocess

from lib.figures import catalog
from runner import table
from runner.tests.clone import REPORT, STAND_IN, CloneTest

CARGO = f"""
{REPORT}
report "${{SKIP:-}}"
if [ -n "${{CONCLAVE_FIRST_SEED:-}}" ]; then
  echo "searched the seeds $CONCLAVE_FIRST_SEED to $((CONCLAVE_FIRST_SEED + CONCLAVE_SEARCH_SECS)) (${{NOTE:-}})"
fi
{STAND_IN}
"""
BUILDS = """
install_surroundings() { :; }
record_profile() { :; }
build_packages() { install -D /dev/stdin "$CONCLAVE_BIN" <<<1; }
build_next_version() { :; }
compare_with_peers() { :; }
repack() { :; }
"""


class RealRelease(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.stand_in_for([*table.RELEASE, *table.plan_soak(60)])
        self.write_program(self.root / "target/release/jepsen", STAND_IN)
        self.write_program(self.work / "bin/cargo", CARGO)
        self.append("scripts/runner/commands.sh", BUILDS)
        self.seed = int(subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=self.root, env=self.env)[:8], 16)

    def test_one_run_has_each_fault_once_and_names_its_seeds(self) -> None:
        seeds = rf"search/model \| passed .* {self.seed} to {self.seed + 300} \|"
        self.expect("release", 0, None, f"\n{len(table.RELEASE)} passed", seeds)
        faults = re.findall(r"--fault (\S+) --rounds 8", (self.work / "ran").read_text())
        self.assertCountEqual(faults, table.FAULTS.split())
        self.assertIn("power-loss", faults)
        for search in table.SEARCHES:
            self.assertRegex((self.work / "ran").read_text(), rf"--package=conclave-{search.package} .*--no-run")
        self.expect("release --table", 0, "")

    def test_a_find_ends_the_run_before_the_packages_and_is_not_repeated_by_itself(self) -> None:
        patterns = [r"search/replicas \| FAILED", r"build/profile \| not run"]
        self.expect("release", 1, None, *patterns, FAIL="^search::")
        self.expect("release", 1, "", *patterns)

    def test_a_skip_fails_the_release(self) -> None:
        self.expect("release test/tests", 1, None, r"test/tests \| SKIPPED", SKIP="!! Skipped, needs root: a test")
        self.expect("release --failed test/tests", 0, None, SKIP="!! NOT RUN: needs an AWS account")
        self.expect("release search/model", 1, None, r"model \| SKIPPED", NOTE="too few to check the coverage")

    def test_one_invalid_fault_run_fails_its_part(self) -> None:
        self.expect("release faults/runs", 1, None, r"faults/runs \| FAILED", FAIL="--fault bit-rot")

    def test_the_figures_need_no_proof_and_repeat_no_measurement(self) -> None:
        self.stand_in_for(table.FIGURES)
        self.expect("release --figures", 1, None, *(rf"{part} \| passed" for part in catalog.PARTS), FAIL="figures")
        self.assertNotIn("cargo", (self.work / "ran").read_text())
        self.expect("release --figures", 0, None)
        self.assertEqual(re.findall(r"^\w+", (self.work / "ran").read_text(), re.MULTILINE), ["figures", "payloads"])

    def test_a_timed_soak_has_fresh_seeds_unless_it_is_given_one(self) -> None:
        self.append("target/release/conclave", "1")
        seeds = {re.findall(r"replicas, seeds (\d+)", self.expect("soak 0", 0, None))[0] for _ in range(2)}
        self.assertEqual(len(seeds), 2)
        self.expect("soak 0", 1, None, "FAILED faults, seeds 7 to", CONCLAVE_FIRST_SEED="7", FAIL="--seed 7 ")
        self.expect("soak 1.5", 2, "")
