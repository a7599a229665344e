"""The client for Windows works with a node on Linux.

python3 -m platforms.windows LINUX_BINARY WINDOWS_LAUNCHER PYTHON_WITH_BOTO3 FOLDER
"""

import configparser
import json
import os
import stat
import sys
import traceback
from contextlib import ExitStack
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path, PureWindowsPath

from lib.harness import ports, processes, web
from lib.harness.client import Client
from lib.harness.cluster import Cluster
from lib.harness.serving import start_serving
from lib.harness.waiting import DEADLINE_SECS

from .domain import COLLEAGUE, PLAINTEXT, PRINCIPALS, SHARES, start_domain

LINUX_COMMANDS = (
    "server --config n1/conclave.toml",
    "dev --nodes 1 --exec true",
    "cluster request n2",
    "hsm check --config n1/conclave.toml",
    "migrate --from old --config n1/conclave.toml --shares-out migrated --old-audit-out old.jsonl --dry-run",
    "backup restore backups --dry-run",
    "recover inspect --data-dir n1/data",
)
BOTO3_PROGRAM = """
import pathlib, boto3
kms = boto3.client("kms", region_name="eu")
plaintext = pathlib.Path("plaintext").read_bytes()
ciphertext = kms.encrypt(KeyId="alias/generated", Plaintext=plaintext)["CiphertextBlob"]
assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == plaintext
pathlib.Path("boto3.enc").write_bytes(ciphertext)
"""


class Scenario:
    def __init__(self, stack: ExitStack, binary: Path, windows_binary: Path, python: Path, folder: Path) -> None:
        self.stack = stack
        self.python = python
        self.folder = folder
        self.cluster = Cluster(stack, binary, folder, PRINCIPALS)
        (self.node,) = start_domain(self.cluster, "n1")
        self.linux = self.cluster.client(self.node)
        self.windows = replace(self.linux, binary=windows_binary)
        self.laptop = self.windows.with_env(
            CONCLAVE_CLIENT_CERT=self.windows_path("laptop/client.pem"),
            CONCLAVE_CLIENT_KEY=self.windows_path("laptop/client.key"),
        )

    def refuses_the_commands_that_need_linux(self) -> None:
        for line in LINUX_COMMANDS:
            outcome = processes.run([self.windows.binary, *line.split()], self.folder)
            assert outcome.code == 2 and "needs Linux" in outcome.stderr, f"`{line}` gives {outcome}"

    def creates_a_ca(self) -> None:
        self.windows.call(f"pki init --cluster other --dir '{self.windows_path('other-pki')}'")
        self.windows.call("pki issue client carol --dir other-pki")
        assert "carol" in json.dumps(self.linux.call("pki inspect --in other-pki/carol.pem"))
        assert (self.folder / "other-pki/ca.pem").stat().st_mode & stat.S_IROTH, "even a public file looks private"
        self.assert_private("other-pki/ca.key")

    def approves_with_shares(self) -> None:
        terms = "issuing-ca.pem --client-lifetime 1d --enrolment two-person"
        self.linux.call("certificate ca request --out issuing-ca.csr")
        self.windows.call("pki sign-ca --dir pki --request issuing-ca.csr --out issuing-ca.pem")
        for number in (1, 2):
            line = f"operator approve --enable-ca {terms} --share-file shares/operator-share-{number}"
            self.linux.write(f"approval-{number}", pipe(self.windows, line))
        enable = f"certificate ca enable --in {terms} --approval approval-1"
        assert self.linux.attempt(enable).code != 0, "one approval is enough"
        self.linux.call(f"{enable} --approval approval-2")

    def approves_the_request_of_a_colleague(self) -> None:
        request = "certificate token laptop --role key-user --out laptop.token"
        assert self.linux.attempt(request).code != 0, "the token needs no approval"
        approver = self.windows.as_principal(COLLEAGUE)
        (waiting,) = approver.call("approval list")["requests"]
        approver.call(f"approval approve {waiting['id']} --yes")
        self.linux.call(request)

    def enrols(self) -> None:
        self.windows.without_certificate().call("certificate enrol --in laptop.token --dir laptop")
        assert '"laptop"' in json.dumps(self.laptop.call("whoami"))
        self.assert_private("laptop/client.key")

    def renews_its_certificate(self) -> None:
        # The second renewal also replaces the copy of the previous certificate.
        for _ in range(2):
            before = self.read("laptop/client.pem")
            self.laptop.call("certificate renew")
            assert self.read("laptop/client.pem") != before
            assert '"laptop"' in json.dumps(self.laptop.call("whoami"))
        self.assert_private("laptop/client.key")

    def encrypts_and_decrypts_a_binary_file(self) -> None:
        self.laptop.call("encrypt generated --in plaintext --out file.enc")
        self.laptop.call(f"decrypt --in file.enc --out '{self.windows_path('file.txt')}'")
        assert self.read("file.txt") == PLAINTEXT
        assert pipe(self.linux, "decrypt --in file.enc") == PLAINTEXT
        self.assert_private("file.txt")

    def passes_binary_data_through_pipes(self) -> None:
        for writer, reader in ((self.laptop, self.linux), (self.linux, self.laptop)):
            assert pipe(reader, "decrypt", pipe(writer, "encrypt generated", PLAINTEXT)) == PLAINTEXT

    def serves_boto3_through_its_agent(self) -> None:
        address = ports.claim_address(self.stack)
        start_serving(self.stack, self.laptop, "agent", f"agent --listen {address} --credentials-file credentials")
        credentials = configparser.ConfigParser()
        credentials.read(self.folder / "credentials")
        (profile,) = credentials.sections()
        env = {name.upper(): value for name, value in credentials[profile].items()}
        env |= {"AWS_ENDPOINT_URL": f"http://{address}", "HOME": str(self.folder), "no_proxy": "*"}
        program = [str(self.python), "-c", BOTO3_PROGRAM]
        processes.check_output(program, self.folder, env)
        assert pipe(self.linux, "decrypt --in boto3.enc") == PLAINTEXT
        refused = processes.run(program, self.folder, env | {"AWS_SECRET_ACCESS_KEY": "wrong"})
        assert "UnrecognizedClientException" in refused.stderr, refused.stderr
        self.assert_private("credentials")

    def serves_the_console(self) -> None:
        link = start_serving(self.stack, self.windows, "console", "console")["url"]
        origin, token = link.split("/#token=")
        page = web.send("GET", f"{origin}/")
        assert page.status == HTTPStatus.OK and "<html" in page.text
        headers = {"Origin": origin}
        session = web.send("POST", f"{origin}/sign-in/link", {"token": token}, headers)
        headers |= {"Cookie": session.headers["Set-Cookie"].split(";")[0], "Conclave-Secret": session.json()["result"]}
        keys = web.send("POST", f"{origin}/api/keys/list", {}, headers).text
        assert "alias/generated" in keys, keys

    def unseals_a_linux_node(self) -> None:
        self.node.stop()
        self.cluster.start(self.node)
        assert self.linux.attempt("random --bytes 1 --timeout 2").code != 0, "the restarted node is open"
        holder = self.windows.with_env(CONCLAVE_START_CODES=self.windows_path("n1/start-code"))
        holder.call(f"operator unseal {SHARES}")
        self.cluster.wait_until_open(self.node)
        self.linux.call("random --bytes 1")

    def windows_path(self, name: str) -> str:
        """An absolute path with a drive and backslashes. Wine has the root directory as Z:."""
        return str(PureWindowsPath("Z:", self.folder, name))

    def read(self, name: str) -> bytes:
        return (self.folder / name).read_bytes()

    def assert_private(self, name: str) -> None:
        """Wine turns an ACL into a mode. It gives the owner's rights to the group too, so only the last bits tell."""
        mode = (self.folder / name).stat().st_mode
        assert not mode & stat.S_IRWXO, f"{name} has the mode {mode:o}"


STEPS = (
    Scenario.refuses_the_commands_that_need_linux,
    Scenario.creates_a_ca,
    Scenario.approves_with_shares,
    Scenario.approves_the_request_of_a_colleague,
    Scenario.enrols,
    Scenario.renews_its_certificate,
    Scenario.encrypts_and_decrypts_a_binary_file,
    Scenario.passes_binary_data_through_pipes,
    Scenario.serves_boto3_through_its_agent,
    Scenario.serves_the_console,
    Scenario.unseals_a_linux_node,
)


def main(binary: Path, windows_binary: Path, python: Path, folder: Path) -> int:
    # With a stricter mask, a file without an ACL would look private.
    os.umask(0o022)
    status = 0
    with ExitStack() as stack:
        scenario = Scenario(stack, binary, windows_binary, python, folder)
        for step in STEPS:
            claim = f"the client {step.__name__.replace('_', ' ')}"
            try:
                step(scenario)
                print(f"ok: {claim}", flush=True)
            except AssertionError:
                print(f"FAILED: {claim}\n{traceback.format_exc()}", flush=True)
                status = 1
    return status


def pipe(client: Client, line: str, data: bytes = b"") -> bytes:
    """The exact output of a command that reads `data`, and must succeed."""
    with processes.start([client.binary, *line.split()], client.cwd, client.env) as process:
        output, errors = process.communicate(data, DEADLINE_SECS)
    assert process.returncode == 0, f"`{line}` fails with {process.returncode}: {errors!r}"
    return output


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:])))
