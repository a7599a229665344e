"""Runs single tests, with or without a mutant."""

import hashlib
import os
import re
import subprocess
import tempfile
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from mutation.build import Program

# A mutant can turn a loop into an endless one that allocates.
LIMITS = ["prlimit", f"--as={6 << 30}", "--core=0"]
SETTINGS = {"PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}
TEST = re.compile(r"^( *)#\[test\].*?fn (?P<name>\w+).*?^\1\}", re.MULTILINE | re.DOTALL)


@dataclass
class Test:
    program: Program
    name: str
    # Of its source, so that a changed test counts as new.
    digest: str
    # Without a mutant.
    seconds: float = 0
    functions: set[int] = field(default_factory=set)

    @property
    def id(self) -> str:
        return f"{self.program.crate}/{self.program.name}/{self.name}@{self.digest}"

    def run(self, copy: Path, variables: dict[str, str], seconds_max: float | None = None) -> str | None:
        """Returns the output of a failure. A test that hangs has failed."""
        try:
            done = subprocess.run(
                [*LIMITS, self.program.path, "--exact", self.name],
                cwd=copy / "crates" / self.program.crate,
                env=os.environ | SETTINGS | variables,
                capture_output=True,
                timeout=seconds_max,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return "hangs"
        return (done.stdout + done.stderr).decode(errors="replace") if done.returncode else None

    def catches(self, copy: Path, number: int) -> bool:
        """A mutant of a constant has the number 0, and a program that cannot run without it."""
        seconds_max = 20 + 10 * self.seconds
        if self.run(copy, {"MUTANT": str(number)}, seconds_max) is None:
            return False
        if number and (failure := self.run(copy, {}, seconds_max)):
            raise SystemExit(f"{self.id} fails without a mutant:\n{failure}")
        return True

    def measure(self, copy: Path) -> None:
        """Finds the test's time, and the functions that it calls."""
        with tempfile.NamedTemporaryFile("r") as reached:
            began = time.monotonic()
            if failure := self.run(copy, {"REACHED_FUNCTIONS": reached.name}):
                raise SystemExit(f"{self.id} fails without a mutant:\n{failure}")
            self.seconds = time.monotonic() - began
            self.functions = set(map(int, reached))


def read_digests(crate: Path) -> dict[str, str]:
    """A digest of the source of each test, by the last part of its name."""
    sources: dict[str, str] = defaultdict(str)
    for file in sorted(crate.rglob("*.rs")):
        for test in TEST.finditer(file.read_text()):
            sources[test["name"]] += "".join(test[0].split())
    return {name: hashlib.sha256(source.encode()).hexdigest()[:8] for name, source in sources.items()}


def list_tests(root: Path, program: Program) -> list[Test]:
    def list_names(*options: str) -> set[str]:
        listed = subprocess.check_output([program.path, "--list", "--format=terse", *options], text=True)
        return {line.removesuffix(": test") for line in listed.splitlines()}

    digests = read_digests(root / "crates" / program.crate)
    # The policy simulator would install a package of npm.
    names = sorted(list_names("--skip=simulator::") - list_names("--ignored"))
    return [Test(program, name, digests.get(name.rpartition("::")[2], "")) for name in names]
