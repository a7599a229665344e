"""The command line of `scripts/compatibility/gate`."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Collection
from pathlib import Path
from types import FrameType

from compatibility.add import add_release
from compatibility.check import PARTS, Candidate, Check
from compatibility.release import CHART, RELEASES, ROOT, list_releases
from compatibility.report import GateError, Report
from lib.harness import processes


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/compatibility/gate", description="See docs/testing.md.")
    commands = parser.add_subparsers(dest="command", required=True)
    check = commands.add_parser("check", help="check the binary, protos, chart and crates against every release")
    check.add_argument("parts", nargs="*", metavar="PART", help=f"by default all of {', '.join(PARTS)}")
    check.add_argument("--fixtures", metavar="RELEASE,...", help="open only the fixtures of these releases")
    add = commands.add_parser("add", help="freeze a release")
    add.add_argument("commit")
    add.add_argument("examples", nargs="*", type=Path, metavar="FILE", help="a Rust program, or values for the chart")
    commands.add_parser("test", help="run the unit tests of the gate")
    args = parser.parse_args()
    if args.command == "check" and (unknown := sorted(set(args.parts) - PARTS.keys())):
        check.error(f"no part is named {', '.join(unknown)}; the parts are {', '.join(PARTS)}")
    if args.command == "test":
        suite = unittest.defaultTestLoader.discover(str(Path(__file__).parent), top_level_dir=str(ROOT / "scripts"))
        return 0 if unittest.TextTestRunner().run(suite).wasSuccessful() else 1

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _exit_on_signal)
    report, began, summary = Report(), time.monotonic(), ""
    with tempfile.TemporaryDirectory(prefix="conclave-compat-") as name, report.guard(args.command):
        if args.command == "add":
            summary = f"added the release {add_release(args.commit, args.examples, Path(name), report)}"
        else:
            summary = _check(args.parts or PARTS, args.fixtures, Path(name), report)
    if report.breaks:
        report.print_breaks("BREAK" if args.command == "check" else "error:")
        print(f"gate {args.command} failed; see docs/testing.md", file=sys.stderr)
        return 1
    print(f"{summary} ({time.monotonic() - began:.0f} s)")
    return 0


def _check(parts: Collection[str], fixtures: str | None, folder: Path, report: Report) -> str:
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target")
    binary = ROOT / (os.environ.get("CONCLAVE_BIN") or target / "checks/conclave")
    libraries = _locate_libraries(folder) if "program" in parts else []
    if not binary.is_file():
        raise GateError(f"{binary} does not exist; run scripts/test, or set CONCLAVE_BIN")
    releases = list_releases()
    if not releases:
        raise GateError(f"{RELEASES} has no release")
    names = [release.name for release in releases]
    opened = names if fixtures is None else fixtures.split(",")
    if unknown := sorted(set(opened) - set(names)):
        raise GateError(f"no release is named {', '.join(unknown)}; the releases are {', '.join(names)}")
    closed = [name for name in names if name not in opened]
    candidate = Candidate(binary, ROOT / "proto", ROOT / (os.environ.get("CONCLAVE_CHART") or CHART), libraries)
    print(f"Checking {binary}: {', '.join(parts)}.", flush=True)
    Check(candidate, releases, folder, report, closed).run(parts)
    return f"compatible with {', '.join(names)}" + (f", without the fixtures of {', '.join(closed)}" if closed else "")


def _locate_libraries(folder: Path) -> list[Path]:
    """By default, Cargo names the libraries of the test build. It compiles nothing if that build is up to date."""
    if given := os.environ.get("CONCLAVE_LIBRARIES"):
        return [ROOT / path for path in given.split(os.pathsep)]
    messages = folder / "cargo-messages"
    with messages.open("wb") as file:
        if subprocess.run(["scripts/compatibility/list-artifacts"], cwd=ROOT, stdout=file, check=False).returncode != 0:
            raise GateError("the test build has failed")
    return [messages]


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    processes.interrupt()
    sys.exit(128 + number)


if __name__ == "__main__":
    sys.exit(main())
