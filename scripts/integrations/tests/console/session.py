"""Starts a console, and calls it without a browser."""

import json
import re

from integrations.harness.processes import Server

from lib.harness.web import send

LINK = re.compile(r"http://127\.0\.0\.1:\d+/#token=[0-9a-f]{64}")


def start_console(env=None, flags=""):
    """Returns the single-use link."""
    console = Server("console", f"conclave console {flags}", env)
    console.wait_until(lambda: LINK.search(console.output()))
    return LINK.search(console.output())[0]


class Session:
    def __init__(self, link):
        self.origin, token = link.split("/#token=")
        self.headers = {"Origin": self.origin}
        response = send("POST", f"{self.origin}/sign-in/link", {"token": token}, self.headers)
        self.headers["Cookie"] = response.headers["Set-Cookie"].split(";")[0]
        self.headers["Conclave-Secret"] = response.json()["result"]

    def attempt(self, name, /, **parameters):
        """Returns the line after the progress reports."""
        return json.loads(send("POST", f"{self.origin}/api/{name}", parameters, self.headers).body.splitlines()[-1])

    def call(self, name, /, **parameters):
        outcome = self.attempt(name, **parameters)
        assert "result" in outcome, (name, outcome)
        return outcome["result"]
