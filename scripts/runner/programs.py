"""The command lines of scripts/test, scripts/soak and scripts/release. The head of each script explains its arguments."""

import os
import secrets
import shlex
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from runner import report, subjects, table
from runner.check import Check, UsageError, select, with_prerequisites, with_seed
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
SEED_BITS = 32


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
        case ["--short"]:
            return run_once(skip_without_root(table.SHORT), binary)
        case ["--all"]:
            return run_steps([], binary)
        case ["--step", *names] if names:
            return run_steps(names, binary)
    refuse_options(arguments)
    return run_once([*table.TEST_SETUP, Check("tests", f"run_tests both {shlex.join(arguments)}")], binary)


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
        for check in table.SOAK:
            print(f"{check.name:18} {check.command}")
        return 0
    refuse_options(arguments[:1])
    seed = parse_number(os.environ.pop("CONCLAVE_FIRST_SEED", "") or str(secrets.randbits(SEED_BITS)))
    is_timed = len(arguments) == 1 and arguments[0][:1].isdigit()
    parts = table.plan_soak(60 * parse_number(arguments[0])) if is_timed else select(table.SOAK, arguments[:1])
    parts = with_seed(parts, seed)
    release_build = find_target() / "release/conclave"
    setup = [table.TOOLS] if os.environ.get("CONCLAVE_BIN") else [table.TOOLS, table.SOAK_BUILD]
    binary = choose_binary(release_build)
    os.environ.update(CARGO_INCREMENTAL="0", CONCLAVE_SOAK="1")
    if is_timed:
        return run_once([*setup, *parts], binary)
    if len(arguments) > 1:
        if arguments[0] not in ("regions", "upgrade"):
            raise UsageError("Give one part; only regions and upgrade take further names.")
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
    seed = subjects.derive_seed(SEED_BITS)
    proofs = with_seed(table.RELEASE, seed)
    all_parts = [*proofs, *(check for check in table.FIGURES if check not in proofs)]
    if arguments == ["--list"]:
        for title, parts in {"The release": proofs, "The figures": table.FIGURES}.items():
            print(f"{title}:")
            for check in parts:
                print(f"  {check.name:26} {check.track or 'alone':8} {check.command}")
        return 0
    if arguments == ["--table"]:
        return int(not report.print_table(proofs, results))

    option = ""
    match arguments:
        case ["--figures"]:
            option = "--failed"
            names = [check.name for check in table.FIGURES]
        case ["--again"]:
            raise UsageError(f"--again needs the names of parts. To start over, delete {candidate}.")
        case ["--again" | "--failed" | "--outdated" as option, *names]:
            pass
        case _:
            names = arguments
    refuse_options(names)
    selected = select(all_parts, names) if names else proofs
    if not can_mount():
        raise UsageError("The proofs make namespaces and mount disks, so they need root.")
    checks = with_prerequisites(selected, all_parts)
    with results.lock():
        # All are forgotten first, so that the next run resumes an interrupted repetition.
        for check in checks:
            has_failed = results.state(check).is_failure
            is_named = check in selected and (option == "--again" or (option == "--failed" and has_failed))
            # Nothing can run after a failed build, so it is always due.
            if is_named or (has_failed and check in select(all_parts, ["build"])):
                results.forget(check)
        status = Run(checks, results).execute()
        report.print_table(proofs if set(checks) <= set(proofs) else checks, results)
        return status or int(any(results.state(check) is not State.PASSED for check in checks))


def resume(setup: Sequence[Check], checks: Sequence[Check], results: Results, repeats_all: bool) -> int:
    """Runs the setup, and then the checks that have not passed, or all of them."""
    for check in [*setup, *checks]:
        if repeats_all or check in setup or results.read(check).verdict.is_failure:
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


def parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise UsageError(f"{text} is not a whole number.")
    return int(text)


def refuse_options(names: Sequence[str]) -> None:
    for name in names:
        if name.startswith("-"):
            raise UsageError(f"{name} is unknown, or does not fit the other arguments.")
