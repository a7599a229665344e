"""The command line. scripts/year/run provides the namespaces and the variables."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

from lib.harness import processes
from year.deployment.storage import DISK_IMAGE, STORAGE
from year.history import History
from year.judge.promises import BrokenPromiseError
from year.plan import Fault, Item, Step, make_plan
from year.scenario import Scenario

HISTORY = "history.jsonl"


def main() -> int:
    arguments = parse_arguments()
    plan = arguments.steps or make_plan(arguments.seed, arguments.short)
    print(f"scripts/year/run --seed {arguments.seed} --steps {' '.join(map(str, plan))}")
    if arguments.plan:
        return 0
    if "YEAR_IN_NAMESPACES" not in os.environ:
        sys.exit("The scenario needs its own namespaces; start it with scripts/year/run.")
    out = Path(os.environ["YEAR_OUT"])
    out.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"seed-{arguments.seed}-", dir=out))
    binary = Path(os.environ["CONCLAVE_BIN"])
    library = Path(os.environ["YEAR_PKCS11_LIBRARY"])
    began = time.monotonic()

    with (folder / HISTORY).open("w") as file, ExitStack() as stack:
        scenario = Scenario(binary, library, Path(os.environ["YEAR_FOUNDING"]), folder, arguments.seed, History(file))
        verdict = run(scenario, stack, plan)
        print(f"seed {arguments.seed}: {scenario.summarize()}; {time.monotonic() - began:.0f} s: {verdict}")
        print(f"The history and the logs are in {folder}.")
        if arguments.shell and scenario.deployment:
            open_shell(scenario.deployment.eu.admin.env, folder / "eu", binary)
        processes.interrupt()
    if verdict == "Valid" and not arguments.keep:
        remove_disks(folder)
    return 0 if verdict == "Valid" else 1


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/year/run", epilog=f"Steps: {', '.join(Step)}. Faults: {', '.join(Fault)}."
    )
    parser.add_argument("--seed", type=int, default=1, help="fixes the plan, and the choices of each step")
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--short", action="store_true", help="only a rotation, a hanging mount and two disasters")
    size.add_argument("--steps", nargs="+", type=Item.parse, metavar="STEP[+FAULT]", help="run only these")
    parser.add_argument("--plan", action="store_true", help="print the plan, and run nothing")
    parser.add_argument("--shell", action="store_true", help="open a shell at the end, while the nodes still run")
    parser.add_argument("--keep", action="store_true", help="also keep the disks of a valid run")
    arguments = parser.parse_args()
    if any(item.step == Step.ERASURE for item in (arguments.steps or [])[:-1]):
        parser.error(f"the step {Step.ERASURE} moves the clocks by days, so it must be the last")
    return arguments


def run(scenario: Scenario, stack: ExitStack, plan: list[Item]) -> str:
    """Returns the verdict. Only a broken promise is `Invalid`."""
    try:
        scenario.run(stack, plan)
    except BrokenPromiseError as error:
        return f"Invalid({scenario.place}: {error})"
    except Exception as error:  # noqa: BLE001 - the verdict must name the step
        traceback.print_exc()
        return f"Stuck({scenario.place}: {error})"
    return "Valid"


def remove_disks(folder: Path) -> None:
    """The logs and the history stay."""
    for image in folder.glob(f"*/*/{DISK_IMAGE}"):
        image.unlink()
    for pattern in ("*/*/cache", "*/*/events", f"*/*{STORAGE}"):
        for disk in folder.glob(pattern):
            shutil.rmtree(disk)


def open_shell(variables: dict[str, str], folder: Path, binary: Path) -> None:
    print("$CONCLAVE_BIN calls the domain eu, with all roles. The nodes end with this shell.")
    subprocess.run(["bash"], cwd=folder, env=os.environ | variables | {"CONCLAVE_BIN": str(binary)}, check=False)


sys.exit(main())
