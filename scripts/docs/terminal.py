"""A terminal with an interactive bash, in which scripts/docs/newcomer types as a person does."""
import os
import pty
import re
import select
import time

FAILED = "<<failed>>"
PROMPT = r"<<(?:prompt|more)>>"
QUESTION = r"(?:\(not shown\)|to continue): $"
# The trap also reports a command that fails in the middle of a loop or a pipeline.
BASHRC = f"""
case $- in *i*) ;; *) return ;; esac
set +o emacs +o history +o histexpand -o pipefail
stty -echo cols 250 rows 1000
export SYSTEMD_PAGER=cat
trap 'echo "{FAILED}"' ERR
PS1='<<prompt>>' PS2='<<more>>' PROMPT_COMMAND=
"""
# Escape sequences, and the shell's notices of background jobs.
NOISE = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\r|^\[\d+\][ +-].*\n", re.M)


class CommandError(Exception):
    """A command has failed, or has not ended."""


class Terminal:
    def __init__(self, command):
        self.pid, self.descriptor = pty.fork()
        if self.pid == 0:
            os.execvp(command[0], command)
        # A copy in a later terminal would prevent the hang-up.
        os.set_inheritable(self.descriptor, False)
        self._read_until(PROMPT, 60)

    def run(self, command, timeout_secs=120, answers=(), fails=False):
        """Types the lines of `command`, and the next of `answers` after each question. Returns the output."""
        output, answers = "", iter(answers)
        for line in command.split("\n"):
            self._type(line)
            while re.search(QUESTION, text := self._read_until(f"{PROMPT}|{QUESTION}", timeout_secs)):
                answer = next(answers, "")
                if "not shown" in text.splitlines()[-1]:
                    # A program discards earlier input when it turns off the echo, and gives no sign of that moment.
                    time.sleep(0.5)
                    output += text
                else:
                    output += f"{text}{answer}\n"
                self._type(answer)
            output += re.sub(PROMPT, "", text)
        failed, output = FAILED in output or "<<more>>" in text, output.replace(FAILED, "")
        if failed != fails:
            raise CommandError(f"the command {'failed' if failed else 'succeeded, but should fail'}:\n{command}\n\n{output}")
        return output

    def close(self):
        """Hangs up, which also ends a throw-away cluster."""
        os.close(self.descriptor)
        os.waitpid(self.pid, 0)

    def _type(self, line):
        os.write(self.descriptor, f"{line}\n".encode())

    def _read_until(self, pattern, timeout_secs):
        data, text, deadline = b"", "", time.monotonic() + timeout_secs
        while not re.search(pattern, text):
            if not select.select([self.descriptor], [], [], max(0, deadline - time.monotonic()))[0]:
                raise CommandError(f"no prompt within {timeout_secs} s, after this output:\n{text}")
            try:
                data += os.read(self.descriptor, 65536)
            except OSError:
                raise CommandError(f"the shell has ended, after this output:\n{text}") from None
            text = NOISE.sub("", data.decode(errors="replace"))
        return text
