"""Two linked domains, and one agent for both. The SDKs know only the agent's address and its access key."""

import contextlib
import json
import os
import subprocess
import threading
import time
import tomllib
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from wire import NODES_GID, Wire

from lib.harness.waiting import DEADLINE_SECS, wait_for_value

CONCLAVE = os.environ["CONCLAVE_BIN"]
ACCOUNT = "000000000000"


def expect(what, got, wanted):
    assert got == wanted, f"{what}: got {got!r}, wanted {wanted!r}"


def refused(code, text, call, **arguments):
    """Expects the exception `code`, with `text` in its message."""
    try:
        answer = call(**arguments)
    except ClientError as error:
        expect(str(error), (error.response["Error"]["Code"], text in str(error)), (code, True))
    else:
        raise AssertionError(f"got {answer!r}, wanted {code}: {text}")


def when_reachable(call, **arguments):
    """Repeats a call whose dry run gets no answer. A link needs a moment after the wire has changed."""
    deadline = time.monotonic() + DEADLINE_SECS
    while True:
        try:
            return call(**arguments)
        except (ClientError, RuntimeError) as error:
            if "Nothing has changed" not in " ".join(str(error).split()) or time.monotonic() > deadline:
                raise
        time.sleep(0.1)


class Domains(contextlib.ExitStack):
    def start(self, directory, names, nodes, is_silent, has_fake_clock):
        self.directory, self.names = directory, names
        self._days = 0
        # Held while nodes are sealed, so that other threads can wait for them.
        self.reopening = threading.Lock()
        dev = ["dev", "--domains", ",".join(names), "--nodes", str(nodes), "--dir", directory / "dev"]
        clock = self._fake_clock() if has_fake_clock else {}
        expect("conclave dev", self._spawn(dev, group=NODES_GID, env=os.environ | clock), "ready")

        os.environ["CONCLAVE_PROFILES"] = str(directory / "dev/profiles.toml")
        self._profiles = tomllib.loads(Path(os.environ["CONCLAVE_PROFILES"]).read_text())
        ports = {name: [int(url.rsplit(":", 1)[1]) for url in self._profiles[name]["endpoints"]] for name in names}
        self.wire = Wire(ports, is_silent)

        # The agent of `dev` has the group id of the nodes, and so would share the cuts.
        credentials = str(directory / "credentials")
        address = self._spawn(["agent", "--listen", "127.0.0.1:0", "--credentials-file", credentials]).split()[-1]
        os.environ.update(
            AWS_ENDPOINT_URL_KMS=address, AWS_ENDPOINT_URL_STS=address, AWS_SHARED_CREDENTIALS_FILE=credentials
        )
        # The multi-keyrings demand a default region. The agent refuses this region, so no call can stray into a domain.
        os.environ["AWS_DEFAULT_REGION"] = "nowhere"
        # A retry would hide a failure of a cryptographic operation.
        config = Config(retries={"total_max_attempts": 1})
        self.kms = {name: boto3.client("kms", region_name=name, config=config) for name in names}

    def other(self, name):
        return self.names[1 - self.names.index(name)]

    def conclave(self, name, *words):
        done = subprocess.run([CONCLAVE, "--profile", name, *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"conclave {words[:3]} in {name}: {done.stderr}"
        return done.stdout

    def add_link(self, name):
        other = self.other(name)
        urls, domain_id = ",".join(self._profiles[other]["endpoints"]), self._profiles[other]["domain_id"]
        self.conclave(
            name, "link", "add", other, "--to", urls, "--id", domain_id, "--regions", other, *self._shares(name)
        )

    def remove_link(self, name):
        self.conclave(name, "link", "remove", self.other(name), *self._shares(name))

    def wait_until_idle(self):
        def status(name):
            (link,) = json.loads(self.conclave(name, "link", "status", "--output", "json"))["links"]
            return link["state"], link["waiting_changes"]

        wait_for_value("the links", lambda: [status(name) for name in self.names], [("active", 0)] * 2)

    def pass_days(self, days):
        """Advances the clocks of all nodes. A node accepts such a jump only when it opens."""
        with self.reopening:
            self._days += days
            self._write_clock()
            for name in self.names:
                for node in json.loads((self.directory / "dev" / name / "cluster.json").read_text())["nodes"]:
                    self._reopen(name, node)

    def _reopen(self, name: str, node: dict[str, str]) -> None:
        """Seals and unseals, because `conclave dev` ends with its nodes' processes."""
        endpoint = f"--endpoints=https://{node['api']}"

        def observe() -> tuple[str, bool, int]:
            command = [CONCLAVE, "--profile", name, endpoint, "status", "--output", "json"]
            nodes = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)["nodes"]
            (own,) = (it for it in nodes if it["id"] == node["id"])
            return own["state"], own["has_quorum"], round((own["clock_ms"] / 1000 - time.time()) / 86_400)

        wait_for_value(f"the clock of {node['id']} in {name}", observe, ("open", True, self._days))
        self.conclave(name, endpoint, "operator", "seal")
        code = "=".join(Path(node["config"]).with_name("start-code").read_text().split())
        self.conclave(name, endpoint, "operator", "unseal", "--start-code", code, *self._shares(name))
        wait_for_value(f"the opening of {node['id']} in {name}", observe, ("open", True, self._days))

    def _write_clock(self) -> None:
        (self.directory / "clock.next").write_text(f"+{self._days}d\n")
        (self.directory / "clock.next").rename(self.directory / "clock")

    def _fake_clock(self):
        self._write_clock()
        return {
            "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
            "FAKETIME_TIMESTAMP_FILE": str(self.directory / "clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def _shares(self, name):
        shares = sorted((self.directory / "dev" / name / "operator-shares").iterdir())
        return [f"--share-file={share}" for share in shares[:3]]

    def _spawn(self, words, **options):
        """Starts a command that runs until the end of the test, and returns its first line."""
        log = self.enter_context((self.directory / f"{words[0]}.log").open("w"))
        process = subprocess.Popen([CONCLAVE, *words], stdout=subprocess.PIPE, stderr=log, text=True, **options)
        self.enter_context(process)
        self.callback(process.terminate)
        return process.stdout.readline().strip()
