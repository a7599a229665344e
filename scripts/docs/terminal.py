"""A terminal with an interactive bash, in which scripts/docs/newcomer types as a person does."""
import os
import pty
import re
import select
import time

FAILED = "<<failed>>"
PROMPT = r"<<(?:prompt|more)>>"
# The trap also reports a command that fails in the middle of a loop or a pipeline.
BASHRC = f"""
case $- in *i*) ;; *) return ;; esac
set +o emacs +o history +o histexpand -o pipefail
stty -echo cols 250 rows 1000
export SYSTEMD_PAGER=cat
trap 'echo "{FAILED}"' ERR
PS1='<<prompt>>' PS2='<<more>>' PROMPT_COMMAND=
"""
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\r")


class StepError(Exception):
    """A command has failed, or its output differs from the document."""


class Terminal:
    def __init__(self, command):
        pid, self.descriptor = pty.fork()
        if pid == 0:
            os.execvp(command[0], command)
        self._read_until(PROMPT, 60)

    def run(self, command, timeout_secs=120, secrets=()):
        """Types the lines of `command` and returns the output. Types the next of `secrets` at each hidden prompt."""
        output, secrets = "", iter(secrets)
        for line in command.split("\n"):
            self._type(line)
            while (text := self._read_until(PROMPT + r"|\(not shown\): $", timeout_secs)).endswith("(not shown): "):
                output += text
                # A program discards earlier input when it turns off the echo, and gives no sign of that moment.
                time.sleep(0.5)
                self._type(next(secrets, ""))
            output += re.sub(PROMPT, "", text)
        if FAILED in output or "<<more>>" in text:
            raise StepError(f"the command failed:\n{command}\n\n{output.replace(FAILED, '')}")
        return output

    def _type(self, line):
        os.write(self.descriptor, f"{line}\n".encode())

    def _read_until(self, pattern, timeout_secs):
        data, text, deadline = b"", "", time.monotonic() + timeout_secs
        while not re.search(pattern, text):
            if not select.select([self.descriptor], [], [], max(0, deadline - time.monotonic()))[0]:
                raise StepError(f"no prompt within {timeout_secs} s, after this output:\n{text}")
            try:
                data += os.read(self.descriptor, 65536)
            except OSError:
                raise StepError(f"the shell has ended, after this output:\n{text}") from None
            text = ESCAPE_SEQUENCE.sub("", data.decode(errors="replace"))
        return text
