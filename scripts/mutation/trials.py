"""Runs single tests, with or without a mutant."""

import os
import subprocess
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from mutation.build import Program

# A mutant can turn a loop into an endless one that allocates.
LIMITS = ["prlimit", f"--as={6 << 30}", "--core=0"]
SETTINGS = {"PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}


@dataclass
class Test:
    program: Program
    name: str
    # Without a mutant.
    seconds: float = 0
    functions: set[int] = field(default_factory=set)

    @property
    def id(self) -> str:
        return f"{self.program.crate}/{self.program.name}/{self.name}"

    def passes(self, copy: Path, variables: dict[str, str], seconds_max: float | None = None) -> bool:
        """A test that hangs does not pass."""
        try:
            done = subprocess.run(
                [*LIMITS, self.program.path, "--exact", self.name],
                cwd=copy / "crates" / self.program.crate,
                env=os.environ | SETTINGS | variables,
                capture_output=True,
                timeout=seconds_max,
            )
        except subprocess.TimeoutExpired:
            return False
        return done.returncode == 0

    def catches(self, copy: Path, number: int) -> bool:
        return not self.passes(copy, {"MUTANT": str(number)}, 10 + 10 * self.seconds)

    def measure(self, copy: Path) -> None:
        """Finds the test's time, and the functions that it calls."""
        with tempfile.NamedTemporaryFile("r") as reached:
            began = time.monotonic()
            if not self.passes(copy, {"REACHED_FUNCTIONS": reached.name}):
                raise SystemExit(f"{self.id} fails without a mutant")
            self.seconds = time.monotonic() - began
            self.functions = set(map(int, reached))


def list_tests(program: Program) -> list[Test]:
    def list_names(*options: str) -> set[str]:
        listed = subprocess.check_output([program.path, "--list", "--format=terse", *options], text=True)
        return {line.removesuffix(": test") for line in listed.splitlines()}

    # The policy simulator would install a package of npm.
    return [Test(program, name) for name in sorted(list_names("--skip=simulator::") - list_names("--ignored"))]
