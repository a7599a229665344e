"""The command line. scripts/ten_years/run provides the variables."""

import argparse
import os
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from lib.harness.waiting import HarnessError
from ten_years.release import compare_renewals
from ten_years.scenario import YEARS, Scenario
from ten_years.tally import Tally


def main() -> int:
    arguments = parse_arguments()
    binary = Path(os.environ["CONCLAVE_BIN"]).resolve()
    if not binary.is_file():
        sys.exit(f"{binary} does not exist; set CONCLAVE_BIN to a conclave binary")
    out = Path(os.environ["TEN_YEARS_OUT"])
    out.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"seed-{arguments.seed}-", dir=out))
    began = time.monotonic()
    try:
        if arguments.release:
            compare_renewals(arguments.release.resolve(), binary, folder)
        else:
            tally = Tally()
            with ExitStack() as stack:
                Scenario(stack, binary, folder, arguments.seed, tally).run(arguments.years)
            print(f"\n{tally.to_table()}\n")
    except HarnessError as error:
        print(f"FAIL: {error}\nThe files and the logs are in {folder}.")
        return 1
    shutil.rmtree(folder)
    print(f"Passed in {time.monotonic() - began:.0f} s.")
    return 0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/ten_years/run")
    parser.add_argument("--seed", type=int, default=1, help="fixes who takes leave, and which disks fail")
    parser.add_argument("--years", type=int, default=YEARS, choices=range(1, YEARS + 1), help="stop earlier")
    parser.add_argument("--release", type=Path, metavar="BINARY", help="compare the renewals with this release's")
    return parser.parse_args()


sys.exit(main())
