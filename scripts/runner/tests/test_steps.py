"""scripts/test and scripts/soak resume only while a result counts, and hide no failure."""

import fcntl
import os
import signal

from runner.tests.clone import CloneTest

INTERRUPT = "kill -TERM 0; await never"


class Steps(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.set_rows(
            TEST_SETUP="row('build', is_required=True)",
            STEPS="row('a'), row('b'), row('c', needs_root=True)",
            SHORT="row('a', track='main'), row('b', track='main'), row('c', track='side'), row('d')",
            SOAK="row('a'), row('b')",
        )
        self.append("scripts/runner/table.py", "TOOLS = row('tools')\n")

    def test_an_interrupted_run_resumes_and_a_complete_run_starts_anew(self) -> None:
        self.expect("test --all", 143, "build a b", "interrupted b", "FAILED in total", A="echo '!! x'", B=INTERRUPT)
        self.expect("test --all", 0, "build b c", "a, in an earlier run", "!! a: x", "!! b: was interrupted before")
        self.expect("test --all", 0, "build a b c")

    def test_a_failure_stops_no_later_step_and_its_repetition_names_it(self) -> None:
        self.expect("test --all", 1, "build a b c", "FAILED b", "FAILED in total", B="false")
        self.expect("test --all", 0, "build b", "!! b: failed before")

    def test_a_failed_build_ends_the_run(self) -> None:
        self.expect("test --all", 1, "build", "not run a", BUILD="false | true")

    def test_any_change_voids_the_results(self) -> None:
        changes = [
            lambda: self.append("new", "text"),
            lambda: (self.root / "new").chmod(0o755),
            lambda: self.append("target/checks/conclave", "another binary"),
            lambda: self.env.update(CONCLAVE_TEST_SEAL="operator"),
        ]
        self.expect("test --all", 1, "build a b c", C="false")
        self.expect("test --all", 1, "build c", C="false")
        for change in changes:
            change()
            self.expect("test --all", 1, "build a b c", C="false")

    def test_a_step_during_which_the_sources_changed_does_not_count(self) -> None:
        self.expect("test --all", 1, "build a b c", "!! b: the sources .* have changed", B="touch new", C="false")
        (self.root / "new").unlink()
        self.expect("test --all", 0, "build b c")

    def test_a_named_step_always_runs_and_an_unknown_name_runs_nothing(self) -> None:
        self.expect("test --step c a", 0, "build a c")
        self.expect("test --step a", 0, "build a")
        for arguments in ("--step a e", "--step", "--al", "--all a"):
            self.expect(f"test {arguments}", 2, "")

    def test_without_root_a_step_is_skipped_visibly(self) -> None:
        self.expect("test --all", 0, "build a b", "!! c: Skipped, needs root", CONCLAVE_NO_FAULTS="1")

    def test_tracks_run_side_by_side_and_a_row_without_a_track_runs_alone(self) -> None:
        # `a` ends only after `c` has begun, and `c` only after `b`, which follows `a`.
        commands = {
            "A": "echo a1; await c-began; echo a2",
            "B": "touch $WORK/b-ended",
            "C": "echo c1; touch $WORK/c-began; await b-ended; sleep 0.3; note c-ended; false",
        }
        self.expect("test --short", 1, None, "== a ==\na1\na2\n", "== c ==\nc1\n", "passed a", "FAILED c", **commands)
        self.assertEqual((self.work / "ran").read_text().split()[2:], ["b", "c-ended", "d"])

    def test_output_appears_while_the_check_runs(self) -> None:
        with self.start("test --step a", A="echo begun; await seen") as process:
            self.assertIn("begun\n", iter(process.stdout.readline, ""))
            (self.work / "seen").touch()
            output = process.stdout.read()
        self.assertEqual(process.returncode, 0, output)

    def test_a_daemon_keeps_neither_the_run_nor_the_lock(self) -> None:
        self.expect("test --step a", 0, "build a", A="sleep 600 & echo $! >$WORK/pid")
        self.addCleanup(os.kill, int((self.work / "pid").read_text()), signal.SIGTERM)
        self.expect("test --step a", 0, "build a")

    def test_a_signal_to_the_runner_alone_ends_the_processes_of_a_check(self) -> None:
        with self.start("test --step a b", A="flock $WORK/held sh -c 'echo begun; sleep 600; true'") as process:
            self.assertIn("begun\n", iter(process.stdout.readline, ""))
            process.send_signal(signal.SIGTERM)
            self.assertRegex(process.stdout.read(), "interrupted +a\n +not run +b")
        self.assertEqual(process.returncode, 143)
        with (self.work / "held").open() as file:
            fcntl.flock(file, fcntl.LOCK_EX)

    def test_a_soak_resumes_only_with_its_binary(self) -> None:
        self.append("target/given", "one")
        self.env["CONCLAVE_BIN"] = "target/given"
        self.expect("soak", 1, "tools a b", B="false")
        self.expect("soak", 0, "tools b")
        self.expect("soak a", 0, "tools a")
        self.append("target/given", "two")
        self.expect("soak", 0, "tools a b")
