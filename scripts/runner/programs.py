"""The command lines of scripts/test, scripts/soak and scripts/release. The head of each script explains its arguments."""

import os
import shlex
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from lib.figures import catalog
from runner import report, subjects, table
from runner.check import Check, UsageError, select, with_prerequisites
from runner.results import SKIP_MARK, Results, State
from runner.run import Run

# The files from which the program and the library are built. A change to a test needs no new packages.
PROGRAM_SOURCES = [
    "Cargo.toml",
    "Cargo.lock",
    "crates",
    "proto",
    ":(glob,exclude)crates/*/tests/**",
    ":(exclude)crates/testing",
]


def test(arguments: list[str]) -> int:
    if arguments == ["--list"]:
        for check in table.STEPS:
            print(f"{check.name:14}{'root' if check.needs_root else '':6}{check.about}")
        return 0
    binary = choose_binary(find_target() / "checks/conclave")
    if os.environ.get("CONCLAVE_NO_FAULTS") == "1" or not can_mount():
        os.environ["CONCLAVE_NO_FAULTS"] = "1"
    else:
        os.environ.pop("CONCLAVE_NO_FAULTS", None)
    match arguments:
        case []:
            return run_once([*table.TEST_SETUP, *skip_without_root(table.SHORT)], binary)
        case ["--all"]:
            return run_steps([], binary)
        case ["--step", *names] if names:
            return run_steps(names, binary)
    refuse_options(arguments)
    return run_once([*table.TEST_SETUP, Check("tests", f"run_tests default {shlex.join(arguments)}")], binary)


def run_steps(names: Sequence[str], binary: Path) -> int:
    """Repeats the named steps of the long tier. Without names, runs those that have not passed."""
    steps = skip_without_root(select(table.STEPS, names))
    settings = [subjects.read_output("rustc", "--version")]
    for name, value in sorted(os.environ.items()):
        if name.startswith("CONCLAVE_"):
            # Each result names the binary under test by itself.
            settings += [name, value, "" if name == "CONCLAVE_BIN" else subjects.digest(Path(value))]
    results = Results(find_target() / "test-steps", binary, lambda: subjects.fingerprint(settings=settings))
    with results.lock():
        status = resume(table.TEST_SETUP, steps, results, repeats_all=bool(names))
        if status == 0 and not names:
            shutil.rmtree(results.folder)
    return status


def soak(arguments: list[str]) -> int:
    if arguments == ["--list"]:
        print(*table.list_soak_pieces(), sep="\n")
        return 0
    refuse_options(arguments[:1])
    parts = select(table.SOAK, arguments[:1])
    release_build = find_target() / "release/conclave"
    setup = [table.SOAK_TOOLS] if os.environ.get("CONCLAVE_BIN") else [table.SOAK_TOOLS, table.SOAK_BUILD]
    binary = choose_binary(release_build)
    os.environ.update(CARGO_INCREMENTAL="0", CONCLAVE_SOAK="1")
    if len(arguments) > 1:
        if arguments[0] not in table.SOAK_PIECES:
            raise UsageError(f"Give one part; only {' and '.join(table.SOAK_PIECES)} take further names.")
        # A selection does not count as the whole part, so its result is not kept.
        return run_once([*setup, replace(parts[0], command=f"{parts[0].command} {shlex.join(arguments[1:])}")], binary)
    results = Results(find_target() / "soak/results", binary, fingerprint_program)
    with results.lock():
        return resume(setup, parts, results, repeats_all=bool(arguments))


def release(arguments: list[str]) -> int:
    candidate = find_target() / "candidate"
    # Many of these variables shorten a proof.
    for name in list(os.environ):
        if name.startswith("CONCLAVE_") and name != "CONCLAVE_MAINTAINER":
            del os.environ[name]
    os.environ["CONCLAVE_PACKAGES"] = str(candidate / "packages")
    os.environ["CONCLAVE_NEXT_BIN"] = str(candidate / "next/conclave")
    results = Results(candidate / "results", choose_binary(candidate / "installed/bin/conclave"), fingerprint_program)
    if arguments == ["--list"]:
        for check in table.RELEASE:
            print(f"{check.name:34} {check.command}")
        return 0
    if arguments == ["--table"]:
        return int(not report.print_table(table.RELEASE, results))

    option = ""
    match arguments:
        case ["--figures"]:
            option = "--failed"
            names = [*catalog.PARTS, "figures"]
        case ["--again"]:
            raise UsageError(f"--again needs the names of parts. To start over, delete {candidate}.")
        case ["--again" | "--failed" | "--outdated" as option, *names]:
            pass
        case _:
            names = arguments
    refuse_options(names)
    selected = select(table.RELEASE, names)
    if not can_mount():
        raise UsageError("The proofs make namespaces and mount disks, so they need root.")
    repeated = []
    if option == "--again":
        repeated = list(selected)
    elif option == "--failed":
        repeated = [check for check in selected if results.state(check) is State.FAILED]
    if arguments == ["--figures"]:
        repeated += select(table.RELEASE, ["figures"])
    return prove(selected, repeated, table.RELEASE, results)


def prove(selected: Sequence[Check], repeated: Sequence[Check], parts: Sequence[Check], results: Results) -> int:
    """Runs the selected parts that are due or to be repeated, and ends with the table of all `parts`."""
    checks = with_prerequisites(selected, parts)
    with results.lock():
        # All are forgotten first, so that the next run resumes an interrupted repetition.
        for check in checks:
            # Nothing can run after a failed build, so it is always due.
            if check in repeated or (check.is_required and results.state(check) is State.FAILED):
                results.forget(check)
        status = Run(checks, results).execute()
        report.print_table(parts, results)
        return status or int(any(results.state(check) is not State.PASSED for check in checks))


def resume(setup: Sequence[Check], checks: Sequence[Check], results: Results, repeats_all: bool) -> int:
    """Runs the setup, and then the checks that have not passed, or all of them."""
    for check in [*setup, *checks]:
        if repeats_all or check in setup or results.read(check).verdict is State.FAILED:
            results.forget(check)
    began = time.monotonic()
    run = Run([*setup, *checks], results)
    status = run.execute()
    report.print_summary(run, time.monotonic() - began, status)
    return status


def run_once(checks: Sequence[Check], binary: Path) -> int:
    """Runs all checks, and keeps no result."""
    with tempfile.TemporaryDirectory(prefix="checks-") as folder:
        return resume([], checks, Results(Path(folder), binary), repeats_all=True)


def skip_without_root(checks: Sequence[Check]) -> list[Check]:
    if "CONCLAVE_NO_FAULTS" not in os.environ:
        return list(checks)
    notice = f"echo '{SKIP_MARK}Skipped, needs root.'"
    return [replace(check, command=notice) if check.needs_root else check for check in checks]


def can_mount() -> bool:
    """Root in a container may lack the right to mount, so this function tries."""
    return os.geteuid() == 0 and subjects.read_output("unshare", "--mount", "--net", "true") != subjects.NONE


def find_target() -> Path:
    return Path(os.environ.get("CARGO_TARGET_DIR") or "target").resolve()


def choose_binary(default: Path) -> Path:
    """Returns the binary under test, and passes it to the checks in CONCLAVE_BIN."""
    binary = Path(os.environ.get("CONCLAVE_BIN") or default).absolute()
    os.environ["CONCLAVE_BIN"] = str(binary)
    return binary


def fingerprint_program() -> str:
    return subjects.fingerprint(PROGRAM_SOURCES)


def refuse_options(names: Sequence[str]) -> None:
    for name in names:
        if name.startswith("-"):
            raise UsageError(f"{name} is unknown, or does not fit the other arguments.")
