"""The command line of `scripts/compatibility/gate`."""

import argparse
import os
import signal
import sys
import tempfile
import time
import unittest
from pathlib import Path
from types import FrameType

from compatibility.add import add_release
from compatibility.check import check_releases
from compatibility.harness import processes
from compatibility.release import RELEASES, ROOT, list_releases
from compatibility.report import GateError, Report


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/compatibility/gate", description="See docs/compatibility.md.")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("check", help="check $CONCLAVE_BIN and proto/ against every release")
    commands.add_parser("add", help="freeze a release").add_argument("commit")
    commands.add_parser("test", help="run the unit tests of the gate")
    args = parser.parse_args()
    if args.command == "test":
        suite = unittest.defaultTestLoader.discover(str(Path(__file__).parent), top_level_dir=str(ROOT / "scripts"))
        return 0 if unittest.TextTestRunner().run(suite).wasSuccessful() else 1

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _exit_on_signal)
    report, began, summary = Report(), time.monotonic(), ""
    with tempfile.TemporaryDirectory(prefix="conclave-compat-") as name, report.guard(args.command):
        if args.command == "add":
            summary = f"added the release {add_release(args.commit, Path(name), report)}"
        else:
            summary = _check(Path(name), report)
    if report.breaks:
        report.print_breaks("BREAK" if args.command == "check" else "error:")
        print(f"gate {args.command} failed; see docs/compatibility.md", file=sys.stderr)
        return 1
    print(f"{summary} ({time.monotonic() - began:.0f} s)")
    return 0


def _check(folder: Path, report: Report) -> str:
    default = Path(os.environ.get("CARGO_TARGET_DIR") or "target") / "debug/conclave"
    binary = ROOT / (os.environ.get("CONCLAVE_BIN") or default)
    if not binary.is_file():
        raise GateError(f"{binary} does not exist; run `cargo build -p conclave-cli`, or set CONCLAVE_BIN")
    releases = list_releases()
    if not releases:
        raise GateError(f"{RELEASES} has no release")
    print(f"Checking {binary} with real clusters, for about a minute.", flush=True)
    check_releases(binary, ROOT / "proto", releases, folder, report)
    return f"compatible with {', '.join(release.name for release in releases)}"


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    processes.interrupt()
    sys.exit(128 + number)


if __name__ == "__main__":
    sys.exit(main())
