"""The command line of one principal."""

import json
import shlex
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lib.harness import processes
from lib.harness.clock import REAL_TIME, Clock
from lib.harness.processes import Outcome
from lib.harness.waiting import DEADLINE_SECS, HarnessError

# A parsed JSON value. A check finds the type of such a value at run time.
Json = Any


@dataclass(frozen=True)
class Client:
    """Runs commands in `cwd`. Command lines name files relative to `cwd`, so no path needs quotes."""

    binary: Path
    cwd: Path
    env: dict[str, str] = field(default_factory=dict)
    clock: Clock = REAL_TIME
    # The words before the binary, such as those of `nsenter`.
    launcher: Sequence[str] = ()

    def attempt(self, line: str) -> Outcome:
        """Runs `conclave LINE` with JSON output."""
        words = shlex.split(line)
        timeout = [] if "--timeout" in words else ["--timeout", str(DEADLINE_SECS)]
        argv = [*self.launcher, str(self.binary), *words, "--output", "json", *timeout]
        return processes.run(argv, self.cwd, self.env | self.clock.env)

    def call(self, line: str) -> Json:
        """Returns the result of a command that must succeed."""
        outcome = self.attempt(line)
        if outcome.code != 0:
            raise HarnessError(f"`conclave {line}` failed with {outcome}")
        return json.loads(outcome.stdout)

    def with_env(self, **variables: str) -> "Client":
        return replace(self, env=self.env | variables)

    def as_principal(self, name: str) -> "Client":
        """The client with the certificate of `name`, from the folder of the CA."""
        pki = Path(self.env["CONCLAVE_CA_CERT"]).parent
        return self.with_env(CONCLAVE_CLIENT_CERT=f"{pki}/{name}.pem", CONCLAVE_CLIENT_KEY=f"{pki}/{name}.key")

    def without_certificate(self) -> "Client":
        return replace(self, env={name: value for name, value in self.env.items() if "_CLIENT_" not in name})

    def at(self, *addresses: str) -> "Client":
        return self.with_env(CONCLAVE_ENDPOINTS=",".join(f"https://{address}" for address in addresses))

    @property
    def addresses(self) -> list[str]:
        return [endpoint.removeprefix("https://") for endpoint in self.env["CONCLAVE_ENDPOINTS"].split(",")]

    def write(self, name: str, content: str | bytes) -> None:
        """Writes an input file that only the owner can read."""
        path = self.cwd / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(0o600)


def share_flags(folder: str, count: int = 3, digits: int = 1) -> str:
    """The flags that give the first `count` operator shares of a folder. `conclave dev` numbers files with two digits."""
    return " ".join(f"--share-file {folder}/operator-share-{number:0{digits}}" for number in range(1, count + 1))


def policy(*statements: Json) -> str:
    """An IAM policy whose statements apply to all resources."""
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Resource": "*", **it} for it in statements]})


def encode(data: bytes) -> str:
    """Base64, as all JSON protocols carry bytes."""
    return b64encode(data).decode()
