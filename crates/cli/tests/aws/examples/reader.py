"""Follows a guide in a copy of docs/examples, with the agent of docs/guides/aws-clients.md."""

import contextlib
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from harness import DOCS, expect_that
from tools.ways import AGENT, CLUSTER

# scripts/aws-clients reports it if npm cannot be reached.
NODE_MODULES = os.environ.get("CONCLAVE_NODE_MODULES")
LANGUAGES = {".py": "python", ".mjs": "javascript", ".rs": "rust"}
# The address of the server that a guide starts. The tests take a free port instead.
SHOWN_URL = "http://127.0.0.1:8000"
SERVER_START_SECONDS_MAX = 120


class Reader:
    def __init__(self, guide: str) -> None:
        self.guide, self.text = guide, (DOCS / "guides" / guide).read_text()
        self.directory = Path(tempfile.mkdtemp(dir=CLUSTER))
        for file in (*DOCS.glob("examples/*.py"), *DOCS.glob("examples/*.mjs")):
            shutil.copy(file, self.directory)
        if NODE_MODULES:
            (self.directory / "node_modules").symlink_to(NODE_MODULES)
        self.url = ""

    def expect_files(self, name: str) -> None:
        """Expects that the guide's programs are exactly the example files whose names contain `name`."""
        files = [*DOCS.glob(f"examples/*{name}*"), *DOCS.parent.glob(f"crates/client/examples/*{name}*")]
        shown = re.findall(rf"^```(?:{'|'.join(LANGUAGES.values())})\n.*?^```$", self.text, re.DOTALL | re.MULTILINE)
        expect_that(f"{self.guide} has a block for each file", len(shown) == len(files) > 0)
        for file in files:
            block = f"```{LANGUAGES[file.suffix]}\n{file.read_text()}```"
            expect_that(f"{self.guide} shows {file.name} as it is", block in shown)

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = ["bash", "-e", "-o", "pipefail", "-c", script]
        return subprocess.run(
            command, cwd=self.directory, env=AGENT.env, input=stdin, capture_output=True, text=True, check=False
        )

    def run(self, script: str, stdin: str = "") -> str:
        done = self.attempt(script, stdin)
        if done.returncode:
            raise RuntimeError(f"exit code {done.returncode} of\n{script}\n{done.stdout}{done.stderr}")
        return done.stdout.strip()

    def follow(self) -> None:
        """Runs the commands below the first heading, and compares their output."""
        sections = self.text.split("\n## ", 1)[1]
        with contextlib.ExitStack() as servers:
            for language, block in re.findall(r"^```(sh|console)\n(.*?)^```", sections, re.DOTALL | re.MULTILINE):
                if block.endswith(" &\n"):
                    servers.enter_context(self.serve())
                elif language == "sh":
                    self.run(block)
                else:
                    for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE):
                        if NODE_MODULES or not command.startswith("node "):
                            output = self.run(command.replace(SHOWN_URL, self.url))
                            expect_that(command, shown.strip() in ("[…]", output), output)

    @contextlib.contextmanager
    def serve(self) -> Iterator[None]:
        """Runs the guide's one background command, and sets `url` to the address that it prints."""
        (command,) = re.findall(r"^(.*) &$", self.text, re.MULTILINE)
        words, log = shlex.split(command.replace("8000", "0")), self.directory / "server.log"
        env = AGENT.env | {"PYTHONUNBUFFERED": "1"}
        with (
            log.open("w") as output,
            subprocess.Popen(words, cwd=self.directory, env=env, stdout=output, stderr=output) as server,
        ):
            try:
                deadline = time.monotonic() + SERVER_START_SECONDS_MAX
                while not (found := re.search(r"(http://127\.0\.0\.1:\d+)\D", log.read_text())):
                    if server.poll() is not None or time.monotonic() > deadline:
                        raise RuntimeError(f"`{command}` has not started:\n{log.read_text()}")
                    time.sleep(0.05)
                self.url = found[1]
                yield
            finally:
                server.terminate()
