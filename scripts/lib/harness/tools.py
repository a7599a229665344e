"""Finds the files of Debian packages. Without a system-wide copy, it unpacks the packages, which needs no root."""

import fcntl
import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

from lib.harness.waiting import HarnessError

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "tools"
# The folder is not on the PATH of scripts/lib/tools.sh, where `softhsm2-util` would pass for a whole installation.
UNPACKED = TOOLS / "compat"
PACKAGES = ["libfaketime", "libsofthsm2", "softhsm2"]


def faketime_library() -> Path:
    return _find("usr/lib/*/faketime/libfaketimeMT.so.1")


def softhsm_module() -> Path:
    return _find("usr/lib/*/softhsm/libsofthsm2.so")


def softhsm_util() -> Path:
    return _find("usr/bin/softhsm2-util")


def install_program(program: str, package: str) -> None:
    """Installs a program that does not run from an unpacked package. Without root, the error has the command."""
    script = '. scripts/lib/tools.sh; install_packages "$0"'
    if not shutil.which(program) and subprocess.run(["bash", "-ec", script, package], cwd=ROOT, check=False).returncode:
        raise HarnessError(f"cannot install the Debian package {package}")


@cache
def _find(pattern: str) -> Path:
    if installed := next(Path("/").glob(pattern), None):
        return installed
    UNPACKED.mkdir(parents=True, exist_ok=True)
    with (UNPACKED / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (UNPACKED / "complete").exists():
            script = '. scripts/lib/tools.sh; tools="$0"; unpack_packages "$@"'
            if subprocess.run(["bash", "-ec", script, UNPACKED, *PACKAGES], cwd=ROOT, check=False).returncode != 0:
                raise HarnessError(f"cannot unpack the Debian packages {', '.join(PACKAGES)}")
            (UNPACKED / "complete").touch()
    if unpacked := next(UNPACKED.glob(pattern), None):
        return unpacked
    raise HarnessError(f"{UNPACKED} lacks {pattern}; delete the folder, and try again")
