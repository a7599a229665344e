"""Names what a check has tested: the binary, the sources, the commit and the machine."""

import functools
import hashlib
import os
import platform
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

# Stands for a value that does not exist, such as the digest of a missing binary.
NONE = "-"
DIGEST_DIGITS = 12


def digest(file: Path) -> str:
    """The beginning of the file's SHA-256."""
    if not os.path.isfile(file):
        return NONE
    status = file.stat()
    return _hash_file(file, status.st_ino, status.st_size, status.st_ctime_ns)


def fingerprint(pathspecs: Sequence[str] = (), settings: Sequence[str] = ()) -> str:
    """A hash of `settings`, and of the files that git does not ignore, with their permission to execute."""
    listing = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard", "--", *pathspecs])
    files = [Path(os.fsdecode(name)) for name in sorted(set(listing.split(b"\0")))]
    facts = [(str(file), digest(file), os.access(file, os.X_OK)) for file in files if file.is_file()]
    return hashlib.sha256(ascii((facts, settings)).encode()).hexdigest()[:DIGEST_DIGITS]


def describe_commit() -> str:
    return read_output("git", "describe", "--always", "--dirty", "--abbrev=10", "--exclude=*")


def derive_seed(bits: int) -> int:
    """The first bits of the commit, so that each commit searches other seeds, and a repetition the same ones."""
    return int(subprocess.check_output(["git", "rev-parse", "HEAD"])[: bits // 4], 16)


def describe_machine() -> str:
    facts = Path("/proc/cpuinfo").read_text()
    model = re.search(r"^model name\s*: (.*)", facts, re.MULTILINE)
    sha = "with" if re.search(r"\b(sha_ni|sha2)\b", facts) else "without"
    return (
        f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()}, {sha} SHA instructions"
    )


def read_output(*argv: str) -> str:
    """The output of a program, or NONE if it is missing or fails."""
    try:
        return subprocess.check_output(argv, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL, text=True).strip()
    except (OSError, subprocess.CalledProcessError):
        return NONE


@functools.cache
def _hash_file(file: Path, *_version: int) -> str:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()[:DIGEST_DIGITS]
