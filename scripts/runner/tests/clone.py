"""A repository with the real runner, in which a test replaces the table or the programs that the checks call."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from collections.abc import Iterable
from pathlib import Path

from runner.check import Check

SCRIPTS = Path(__file__).parents[2]
COPIED = ["test", "soak", "release", "runner", "lib"]
# Each stand-in notes its call, and fails if the call contains the text in FAIL.
STAND_IN = 'echo "${0##*/} $*" >>"$WORK/ran"; [[ "${0##*/} $*" != *"${FAIL:-nothing at all}"* ]] || exit 1'
# For a stand-in of Cargo: `report LINE` writes nextest's report into the store that the call names, if it names one.
REPORT = """
call="$*"
report() {
  [[ "$call" =~ --profile\\ ([a-z]+).*--tool-config-file\\ runner:([^ ]+) ]] || return 0
  install -D /dev/stdin "$(cut -d'"' -f2 "${BASH_REMATCH[2]}")/${BASH_REMATCH[1]}/junit.xml" <<<"<system-err>$1"
}
"""
# A check can wait for a file. Only a stuck test reaches the limit of two minutes.
HELPERS = """
note() { printf '%s ' "$1" >>"$WORK/ran"; }
await() { for _ in {1..2400}; do [ ! -e "$WORK/$1" ] || return 0; sleep 0.05; done; return 1; }
"""


class CloneTest(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.root = self.work / "clone"
        for name in COPIED:
            (self.root / "scripts").mkdir(parents=True, exist_ok=True)
            copy = shutil.copytree if (SCRIPTS / name).is_dir() else shutil.copy
            copy(SCRIPTS / name, self.root / "scripts" / name)
        shutil.copytree(SCRIPTS.parent / "jepsen/src", self.root / "jepsen/src")
        self.append("docs/compatibility.md", (SCRIPTS.parent / "docs/compatibility.md").read_text())
        self.append("scripts/runner/commands.sh", HELPERS)
        self.append(".gitignore", "/target\n")
        self.append("crates/program.rs", "one\n")
        # The tests need no root, so they tell the runner that it has the rights.
        self.append("scripts/runner/programs.py", "def can_mount():\n    return True\n")
        self.env = {"PATH": f"{self.work}/bin:{os.environ['PATH']}", "HOME": str(self.work), "WORK": str(self.work)}
        self.write_program(self.work / "bin/rustc", "echo rustc 1")
        for command in ("init", "add .", "-c user.name=test -c user.email=test@example.test commit -m one"):
            subprocess.run(["git", *command.split()], cwd=self.root, env=self.env, check=True, capture_output=True)

    def append(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open("a") as file:
            file.write(text)

    def write_program(self, path: Path, text: str) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/usr/bin/env bash\n{HELPERS}{text}\n")
        path.chmod(0o755)

    def stand_in_for(self, checks: Iterable[Check]) -> None:
        """Replaces the scripts that the rows call. The copy must neither install anything nor run these tests again."""
        for program in re.findall(r"(?<!-directory )\bscripts/([\w/-]+)", " ".join(check.command for check in checks)):
            self.assertTrue(os.access(SCRIPTS / program, os.X_OK), program)
            self.write_program(self.root / "scripts" / program, STAND_IN)
        self.append("scripts/runner/commands.sh", "install_tools() { :; }\npython3() { :; }\n")

    def set_rows(self, **tiers: str) -> None:
        """Replaces tiers of the table. `row(NAME)` notes its name, and then runs the variable NAME as a command."""
        rows = """
def row(name, **columns):
    short = name.rpartition("/")[2]
    return Check(name, f'note {short}; eval "${{{short.upper()}:-}}"; true', **columns)
"""
        self.append("scripts/runner/table.py", rows + "".join(f"{tier} = [{text}]\n" for tier, text in tiers.items()))

    def start(self, command: str, **variables: str) -> subprocess.Popen[str]:
        """Starts a script without standard input, in a process group of its own, which a check can interrupt."""
        (self.work / "ran").write_text("")
        return subprocess.Popen(
            ["bash", "-c", f"exec scripts/{command} <&-"],
            cwd=self.root,
            env=self.env | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def expect(self, command: str, status: int, ran: str | None, *patterns: str, **variables: str) -> str:
        """Compares the exit code, the checks that ran, and the output, in which runs of spaces count as one."""
        process = self.start(command, **variables)
        output = re.sub(" +", " ", process.communicate()[0])
        self.assertEqual(process.returncode, status, output)
        if ran is not None:
            self.assertEqual((self.work / "ran").read_text().strip(), ran, output)
        for pattern in patterns:
            self.assertRegex(output, pattern)
        return output
