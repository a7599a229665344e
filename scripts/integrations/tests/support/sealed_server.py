"""Vault or OpenBao with a seal in Conclave, after a guide has initialized the server."""

import json
from pathlib import Path

from integrations.harness.processes import Server, listens, refused, wait_for

from lib.harness.transit import Transit

PORT = 8200
SECRET = {"password": "hunter2"}


class SealedServer:
    def __init__(self, program, env):
        """Stores a secret in the guide's running server."""
        self.program, self.env, self.server = program, env, None
        self.command = f"{program} server -config {program}.hcl"
        self.client = Transit(f"http://127.0.0.1:{PORT}", json.loads(Path("recovery.json").read_text())["root_token"])
        wait_for("the KV engine", lambda: self.client.send("POST", "sys/mounts/kv", {"type": "kv"}).status == 204)
        assert self.client.send("POST", "kv/secret", SECRET).status == 204

    def serves_the_secret(self):
        return listens(PORT) and self.client.send("GET", "kv/secret").json().get("data") == SECRET

    def restart(self):
        """Fails unless the new process unseals itself, and serves the secret."""
        self.start().wait_until(self.serves_the_secret)

    def start(self):
        self.stop()
        self.server = Server(self.program, self.command, self.env)
        return self.server

    def assert_exits_at_start(self, reason, **changes):
        self.stop()
        refused(self.command, reason, self.env | changes)

    def stop(self):
        if self.server:
            self.server.stop()
        assert not listens(PORT)
