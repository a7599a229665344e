"""scripts/release resumes, repeats only what it is told to, and counts a result only for its binary."""

import hashlib
import unittest

from runner import table
from runner.tests.clone import CloneTest

BINARY = "target/candidate/installed/bin/conclave"
DIGEST = hashlib.sha256(b"1\n").hexdigest()[:12]


class Release(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.set_rows(
            RELEASE="""
                row('build', builds_binary=True, is_required=True),
                row('x/a', needs=('build',)),
                row('x/b', needs=('build',)),
                row('xc', uses_binary=False),
            """,
            FIGURES="",
        )
        self.env["BUILD"] = f"mkdir -p $(dirname {BINARY}); echo ${{VERSION:-1}} >{BINARY}"

    def test_a_failed_build_ends_the_run_and_is_always_due(self) -> None:
        self.expect("release x/a x/d", 2, "")
        self.expect("release", 1, "build", r"build \| FAILED", "1 FAILED, 3 not run", BUILD="false")
        self.expect("release", 0, "build a b xc", "4 passed")

    def test_a_run_resumes_after_an_interruption_and_after_a_kill(self) -> None:
        passed = rf"x/a \| passed .* {DIGEST}"
        self.expect("release", 143, "build a b", passed, r"x/b \| interrupted", B="kill -TERM 0; await never")
        self.expect("release", -9, "b", B="kill -KILL 0")
        self.expect("release --table", 1, "", r"x/b \| interrupted")
        self.expect("release", 0, "b xc", "x/b: was interrupted before")
        self.expect("release --table", 0, "", "4 passed")

    def test_a_failed_part_is_repeated_only_on_request(self) -> None:
        self.expect("release", 1, "build a b xc", r"x/b \| FAILED", B="false")
        self.expect("release", 1, "")
        self.expect("release --failed", 0, "b", "x/b: failed before")

    def test_an_interrupted_repetition_resumes(self) -> None:
        self.expect("release", 0, "build a b xc")
        self.expect("release --again x", 143, "a", r"xc \| passed", A="kill -TERM 0; await never")
        self.expect("release x", 0, "a b")

    def test_a_result_counts_only_for_its_binary(self) -> None:
        self.expect("release", 0, "build a b xc")
        self.expect("release --again build", 0, "build", r"x/a \| outdated", r"xc \| passed", VERSION="2")
        self.expect("release --table", 1, "", "2 passed, 2 outdated")
        self.expect("release", 0, "a b")

    def test_the_table_fails_for_another_binary(self) -> None:
        self.expect("release", 0, "build a b xc")
        self.append(BINARY, "another")
        self.expect("release --table", 1, "", r"build \| outdated", "1 passed, 3 outdated")

    def test_a_part_that_replaces_the_binary_fails_the_run(self) -> None:
        self.expect("release", 1, "build a b xc", r"x/a \| outdated", B=f"echo 2 >{BINARY}")

    def test_a_fix_of_the_program_voids_all_results_but_a_fix_of_a_test_none(self) -> None:
        self.expect("release", 0, "build a b xc")
        self.append("crates/kms/tests/it/main.rs", "a test")
        self.expect("release --table", 0, "")
        self.append("crates/program.rs", "a fix")
        self.expect("release --table", 1, "", "4 outdated")

    def test_a_second_run_is_refused(self) -> None:
        self.expect("release x/a", 0, "build a", "Another run uses", A="scripts/release xc || [ $? = 2 ]")

    def test_no_variable_shortens_a_proof(self) -> None:
        self.expect("release x/a", 0, "build a", A='[ -z "${CONCLAVE_ROUNDS:-}" ]', CONCLAVE_ROUNDS="1")


class Table(unittest.TestCase):
    def test_names_are_unique_and_prerequisites_come_first(self) -> None:
        for tier in (
            table.SHORT,
            table.TEST_SETUP + table.STEPS,
            table.SOAK,
            table.RELEASE,
            table.FIGURES,
        ):
            earlier: set[str] = set()
            for check in tier:
                self.assertNotIn(check.name, earlier)
                self.assertLessEqual(set(check.needs), earlier, check.name)
                earlier.add(check.name)

    def test_the_release_has_at_most_40_parts_and_searches_before_it_builds_the_packages(self) -> None:
        names = [check.name for check in table.RELEASE]
        self.assertLessEqual(len(names), 40)
        for search in table.SEARCHES:
            self.assertLess(names.index(f"search/{search.name}"), names.index("build/profile"))

    def test_the_previous_release_is_in_the_gate(self) -> None:
        self.assertTrue((table.ROOT / "crates/cli/tests/releases" / table.PREVIOUS_RELEASE).is_dir())

    def test_every_module_with_a_long_form_exists(self) -> None:
        for module in [*table.MODULES, table.AWS, table.SIEM]:
            tests = table.ROOT / "crates" / module.package / "tests"
            path = module.path.replace("::", "/")
            self.assertTrue([*tests.glob(f"*/{path}"), *tests.glob(f"*/{path}.rs")], path)
