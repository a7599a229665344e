"""The sealing domain of docs/guides/auto-unseal.md, as one node in the folder `root`, and a client for either domain."""

import json
import os
import subprocess

from chart import NODES, WORK, run, wait_for
from pods import HOST_ADDRESS, SEALING_HOST, create_folder_in_memory

from lib.harness.client import policy

ACCOUNT = "123456789012"
CONFIG = f"""data_dir = "data"
cache_dir = "cache"
start_code_file = "start-code"
api = {{ listen = "{HOST_ADDRESS}:7400", advertise = "{SEALING_HOST}:7400" }}
peer = {{ listen = "{HOST_ADDRESS}:7401", advertise = "{SEALING_HOST}:7401" }}
sigv4 = {{ listen = "{HOST_ADDRESS}:7443" }}
tls = {{ ca = "pki/ca.pem", cert = "pki/n4.pem", key = "pki/n4.key" }}
"""


class Client:
    """Calls the domain whose `pki` and `shares` are in `folder`."""

    def __init__(self, folder, name, *hosts):
        self.folder, self.name, self.hosts = folder, name, hosts

    def __call__(self, *words, **options):
        variables = {
            "CONCLAVE_ENDPOINTS": ",".join(f"https://{host}:7400" for host in self.hosts),
            "CONCLAVE_CA_CERT": "pki/ca.pem",
            "CONCLAVE_CLIENT_CERT": f"pki/{self.name}.pem",
            "CONCLAVE_CLIENT_KEY": f"pki/{self.name}.key",
            "CONCLAVE_START_CODES": "start-code",
        }
        if (file := self.folder / "shares/domain-id").exists():
            variables["CONCLAVE_DOMAIN_ID"] = file.read_text().strip()
        return run("conclave", *words, cwd=self.folder, env=os.environ | variables, **options)

    def json(self, *words):
        return json.loads(self("--output", "json", *words))

    def initialize(self, name, hosts):
        members = [f"--member={node}={host}:7401" for node, host in hosts.items()]
        flags = ["--domain-name", name, "--account", ACCOUNT, "--shares-out", "shares", *members]
        return self.json("operator", "init", *flags)["domain_id"]


class SealingDomain:
    def __init__(self):
        self.folder = WORK / "root"
        create_folder_in_memory("root")
        self.operator, self.administrator = (Client(self.folder, name, SEALING_HOST) for name in ("alice", "bob"))
        run("conclave", "pki", "init", "--cluster", "root", "--dir", self.folder / "pki")
        for words in (["client", "alice"], ["client", "bob"], ["node", "n4", "--host", SEALING_HOST]):
            run("conclave", "pki", "issue", *words, "--dir", self.folder / "pki")
        (self.folder / "conclave.toml").write_text(CONFIG)
        log = self.folder / "log"
        with log.open("w") as file:
            node = subprocess.Popen(["conclave", "server", "--config", self.folder / "conclave.toml"], stderr=file)
        wait_for("the sealing domain", lambda: "serving" in log.read_text() or node.poll() is not None)
        assert node.poll() is None, log.read_text()
        self.placeholders = {"ID_OF_THE_SEALING_DOMAIN": self.operator.initialize("root", {"n4": SEALING_HOST})}
        self.operator("principal", "create", "bob", "--role", "key-administrator")
        for node in NODES:
            self.operator("principal", "create", f"seal-{node}", "--role", "key-user")
            key = self.administrator.json("key", "create", "--alias", f"alias/seal-{node}")
            self.placeholders[f"KEY_OF_{node.upper()}"] = key["key_id"]
            self.allow(node)

    def allow(self, node, actions=("kms:Encrypt", "kms:Decrypt")):
        """Only the node's own principal may use its key, so a pod with the wrong credentials stays sealed."""
        statements = [
            {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/seal-{node}"}, "Action": actions},
            {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:role/key-administrator"}, "NotAction": "kms:Decrypt"},
        ]
        (self.folder / "policy.json").write_text(policy(*({"Effect": "Allow"} | it for it in statements)))
        self.administrator("key", "policy", "put", f"alias/seal-{node}", "--in", "policy.json")


class Application:
    """Creates a key in the chart's domain, and a ciphertext that must stay readable."""

    def __init__(self, host):
        for name, role in (("bob", "key-administrator"), ("app", "key-user")):
            run("conclave", "pki", "issue", "client", name, "--dir", WORK / "pki")
            Client(WORK, "alice", host)("principal", "create", name, "--role", role)
        Client(WORK, "bob", host)("key", "create", "--alias", "alias/invoices")
        Client(WORK, "app", host)("encrypt", "--key", "alias/invoices", "--out", "invoice.enc", input="hello")

    def decrypt_at(self, *hosts):
        assert Client(WORK, "app", *hosts)("decrypt", "--in", "invoice.enc") == "hello"
