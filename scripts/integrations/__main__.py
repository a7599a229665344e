"""Finds the lanes, installs their counterparts, and runs each lane in its own namespaces.

A lane is a file below tests/short or tests/long with a function `main`. The optional list `NEEDS` names the lane's
counterparts: the programs from counterparts.py. For each PROGRAM@VERSION in the optional list `AGAIN_WITH`, the lane
runs once more with that version in place of the program.
"""

import argparse
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from integrations import counterparts, sandbox

TESTS = Path(__file__).parent / "tests"
LOG_LINES_SHOWN = 12


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/integrations/run")
    parser.add_argument("--short", action="store_true", help="run only quick lanes")
    parser.add_argument("--keep", action="store_true", help="also keep the folder of a lane that passes")
    parser.add_argument(
        "--screens",
        type=Path,
        metavar="DIR",
        default=os.environ.get("CONCLAVE_SCREENS") or None,
        help="save screenshots; by default, of all lanes with a browser. Variable: CONCLAVE_SCREENS",
    )
    parser.add_argument("--install", action="store_true", help="only install the Debian packages of the lanes")
    parser.add_argument("--without", nargs="+", default=[], metavar="LANE", help="leave out these lanes")
    parser.add_argument("names", nargs="*", metavar="LANE", help="NAME, short/NAME or long/NAME; by default, all")
    arguments = parser.parse_args()
    tiers = ["short"] if arguments.short else ["short", "long"]
    files = {f"{tier}/{file.stem}": file for tier in tiers for file in sorted(TESTS.glob(f"{tier}/**/*.py"))}
    lanes = list(files)
    for name in [*arguments.names, *arguments.without]:
        if not any(has_name(lane, name) for lane in lanes):
            parser.error(f"there is no lane {name}; choose from: {' '.join(lanes)}")
    if arguments.names:
        lanes = [lane for lane in lanes if any(has_name(lane, name) for name in arguments.names)]
    elif arguments.screens:
        lanes = [lane for lane in lanes if "chromium" in needs_of(module_of(files[lane]))]
    lanes = [lane for lane in lanes if not any(has_name(lane, name) for name in arguments.without)]
    if arguments.install:
        needs = {name for lane in lanes for name in needs_of(module_of(files[lane]))}
        for name in sorted(needs & counterparts.DEBIAN.keys()):
            counterparts.install(name, Path(os.environ["COUNTERPARTS"]))
        return 0
    binary = Path(os.environ["CONCLAVE_BIN"])
    if not binary.is_file():
        parser.error(f"{binary} does not exist; set CONCLAVE_BIN to a conclave binary")
    if not (unshare := sandbox.find_unshare_command()):
        print(f"!! Skipped, needs root or user namespaces: the integrations {' '.join(lanes)}")
        return 0

    failed = []
    for lane in lanes:
        try:
            module = module_of(files[lane])
            for version in [None, *getattr(importlib.import_module(module), "AGAIN_WITH", [])]:
                if not run_lane(lane, module, version, binary, unshare, arguments):
                    failed.append(f"{lane}({version})" if version else lane)
        except counterparts.MissingInstallerError as error:
            print(f"!! Skipped, {error}: the integration {lane}")
    if failed:
        print(f"\nThese lanes failed: {' '.join(failed)}")
    return 1 if failed else 0


def has_name(lane: str, name: str) -> bool:
    return name in (lane, lane.partition("/")[2])


def module_of(file: Path) -> str:
    return ".".join(["integrations.tests", *file.relative_to(TESTS).with_suffix("").parts])


def needs_of(module: str) -> list[str]:
    return list(getattr(importlib.import_module(module), "NEEDS", []))


def run_lane(
    lane: str, module: str, version: str | None, binary: Path, unshare: list[str], arguments: argparse.Namespace
) -> bool:
    print(f"\n{lane} with {version}" if version else f"\n{lane}")
    programs = {"conclave": binary}
    for name in needs_of(module):
        package = version if version and version.startswith(f"{name}@") else name
        programs[name] = counterparts.install(package, Path(os.environ["COUNTERPARTS"]))
    folder = Path(tempfile.mkdtemp(prefix="lane-"))
    began = time.monotonic()
    try:
        sandbox.run(unshare, module, folder, programs)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired):
        for log in sorted(folder.glob("*.log")):
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(f"-- the end of {log.name}", *(line[:400] for line in lines), sep="\n")
        print(f"FAILED after {time.monotonic() - began:.0f} s: {lane}; the files are in {folder}")
        return False
    finally:
        if arguments.screens and (folder / "screens").is_dir():
            shutil.copytree(folder / "screens", arguments.screens / lane.partition("/")[2], dirs_exist_ok=True)
    print(f"  passed in {time.monotonic() - began:.0f} s" + (f"; the files are in {folder}" if arguments.keep else ""))
    if not arguments.keep:
        shutil.rmtree(folder)
    return True


sys.exit(main())
