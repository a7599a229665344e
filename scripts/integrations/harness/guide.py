"""Types the commands of a guide into a shell, and compares the output with the page.

scripts/docs/pages.py describes the blocks and the hints of a page; only `on` and `do` are not available here.
Hints can use `eventually`, `prints` and `refused` from scripts/docs/reader.sh, and `listens PORT`.
"""

import re
import time
from importlib import import_module
from pathlib import Path
from typing import Any, Self

from integrations.harness.processes import DEADLINE_SECS, REPOSITORY, ok

# These modules have no type annotations, so mypy must not follow the imports.
outputs = import_module("docs.outputs")
pages = import_module("docs.pages")
terminal = import_module("docs.terminal")

# Defines the shell functions that the other pages of its directory call.
COMMON_SETUP = "docs/integrations/README.md"
FUNCTIONS = f"""
. '{REPOSITORY}/scripts/docs/reader.sh'
listens() {{ (: <"/dev/tcp/127.0.0.1/$1"); }}
"""


class Guide:
    """A shell with the lane's present environment. The end of a `with` block fails if a step has not run."""

    def __init__(self, page: str) -> None:
        self._page = Path(page)
        self._steps: list[Any] = pages.read_steps(REPOSITORY, page)
        self._replacements: dict[str, str] = {}
        Path("bashrc").write_text(terminal.BASHRC + FUNCTIONS)
        self._terminal = terminal.Terminal(["bash", "--rcfile", "bashrc", "-i"])
        if page.startswith("docs/integrations/"):
            for step in pages.read_steps(REPOSITORY, COMMON_SETUP):
                self._run_step(step)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        assert error or not self._steps, f"the lane does not run {', '.join(step.place for step in self._steps)}"

    def follow(self, *headings: str) -> None:
        """Runs the sections with these `##` headings. Without headings, runs all remaining sections."""
        for heading in headings or dict.fromkeys(step.heading for step in self._steps):
            for step in self._take_steps(heading):
                match step.action:
                    case ():
                        self._run_step(step)
                    case ("replace", old, new):
                        self.replace(old, new)
                    case ("skip", reason):
                        print(f"!! NOT RUN: {reason}")
                    case _:
                        raise AssertionError(f"{step.place}: a lane has no action {step.action[0]}")
            ok(f"the guide's section: {heading}")

    def leave_to(self, script: str, heading: str) -> None:
        """Leaves out a section that another test of the repository runs."""
        assert f'"{heading}"' in (REPOSITORY / script).read_text(), f"{script} does not run `{heading}`"
        self._take_steps(heading)

    def leave_to_newcomer(self, heading: str) -> None:
        """Leaves out a section of a guide that scripts/docs/newcomer follows as a whole."""
        omitted = re.search(r"OTHER_GUIDES = \{.*?\}", (REPOSITORY / "scripts/docs/newcomer").read_text(), re.DOTALL)
        is_followed = self._page.parent.name == "guides" and omitted and f'"{self._page.stem}"' not in omitted[0]
        assert is_followed, f"scripts/docs/newcomer does not follow {self._page}"
        self._take_steps(heading)

    def replace(self, placeholder: str, value: str) -> None:
        """Replaces `placeholder` in all later commands of the page."""
        self._replacements[placeholder] = value

    def shell(self, command: str, fails: bool = False) -> str:
        """Types a further command into the guide's shell, and returns the output."""
        return str(self._terminal.run(command, DEADLINE_SECS, fails=fails)).strip()

    def _take_steps(self, heading: str) -> list[Any]:
        steps = [step for step in self._steps if step.heading == heading]
        assert steps, f"the guide has no remaining steps under `{heading}`"
        self._steps = [step for step in self._steps if step.heading != heading]
        return steps

    def _run_step(self, step: Any) -> None:
        assert not step.nodes, f"{step.place}: a lane has only one machine"
        command = step.command
        for placeholder, value in self._replacements.items():
            command = command.replace(placeholder, value)
        deadline = time.monotonic() + (DEADLINE_SECS if step.repeat else 0)
        while True:
            output = ""
            try:
                output = self.shell(command, fails=bool(re.search("^error: ", step.shown, re.MULTILINE)))
                self._replacements |= outputs.compare(step.shown, output)
                return
            except (terminal.CommandError, outputs.OutputError) as error:
                if time.monotonic() >= deadline:
                    raise AssertionError(f"{step.place}: {error}\n\n{output}") from None
                time.sleep(1)
