"""Runs a lane with only a loopback network, an empty /run, and none of the caller's settings or credentials.

The lane is the first process of a PID namespace, so the kernel ends all servers of the lane when the lane ends.
"""

import fcntl
import importlib
import json
import os
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from integrations import counterparts

LANE_SECS_MAX = 1800
BENCHMARK_SECS_MAX = 2 * 60 * 60
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "dummy",
    "AWS_SECRET_ACCESS_KEY": "dummy",
    "AWS_EC2_METADATA_DISABLED": "true",
    # Nothing listens on this port. AWS_ENDPOINT_URL_KMS and the variables of other services take precedence.
    "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
    "CHECKPOINT_DISABLE": "1",
    "SOPS_DISABLE_VERSION_CHECK": "1",
    "LANG": "C.UTF-8",
    "NO_COLOR": "1",
    "TERM": "dumb",
}


def find_unshare_command() -> list[str] | None:
    """Returns the command that creates the namespaces, or None if the machine allows no namespaces."""
    command = UNSHARE if os.geteuid() == 0 else [*UNSHARE, "--map-root-user"]
    return command if subprocess.run([*command, "true"], capture_output=True, check=False).returncode == 0 else None


def run(
    unshare: list[str], module: str, folder: Path, programs: dict[str, Path], secs_max: int = LANE_SECS_MAX
) -> None:
    """Calls the function `main` of `module` in `folder`, with `programs` on the PATH."""
    (folder / "bin").mkdir()
    for name, program in programs.items():
        (folder / "bin" / name).symlink_to(program)
    environment = ENVIRONMENT | {
        "HOME": str(folder),
        "TMPDIR": str(folder),
        "PATH": f"{folder}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": os.environ["PYTHONPATH"],
        "PYTHONPYCACHEPREFIX": os.environ["PYTHONPYCACHEPREFIX"],
        "CONCLAVE_PLANTED_BUG": os.environ.get("CONCLAVE_PLANTED_BUG", ""),
    }
    command = [*unshare, sys.executable, "-Pu", "-m", __name__, module]
    subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, timeout=secs_max, check=True)


def run_benchmark(module: str, settings: dict[str, object], needs: Sequence[str] = ()) -> None:
    """Runs `module` like a lane, in a temporary folder with the file settings.json. Exits if it fails."""
    programs = {name: counterparts.install(name, Path(os.environ["COUNTERPARTS"])) for name in needs}
    programs["conclave"] = Path(os.environ["CONCLAVE_BIN"])
    unshare = find_unshare_command() or sys.exit("The benchmark needs root or user namespaces.")
    with tempfile.TemporaryDirectory(prefix="benchmark-") as folder:
        Path(folder, "settings.json").write_text(json.dumps(settings))
        try:
            run(unshare, module, Path(folder), programs, BENCHMARK_SECS_MAX)
        except subprocess.CalledProcessError as error:
            sys.exit(error.returncode)


def _enter(module: str) -> None:
    if os.getpid() != 1:
        sys.exit("A lane needs its own namespaces; start the lane with scripts/integrations/run.")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"], check=True)
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    importlib.import_module(module).main()


if __name__ == "__main__":
    _enter(sys.argv[1])
