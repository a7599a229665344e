"""Sets up the agent and an access key with the commands of docs/guides/aws-clients.md."""

import atexit
import configparser
import os
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import boto3
from botocore.config import Config

from harness import REGION, blocks

GUIDE = "aws-clients.md"
CLUSTER = Path(os.environ["CONCLAVE_DEV_DIR"])
SIGV4_ENDPOINTS = os.environ["CONCLAVE_SIGV4_ENDPOINTS"].split(",")


class Way:
    """A way to reach the cluster: the environment of a tool, and a directory to run the tool in."""

    def __init__(self, name):
        self.name, self.created = name, time.time()
        self.directory = Path(tempfile.mkdtemp(dir=CLUSTER))
        # The tools from PyPI are beside the interpreter.
        self.env = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}

    def run(self, script, **env):
        """Runs a shell script, and returns its output. Raises an exception if a command fails."""
        done = subprocess.run(["sh", "-ec", script], cwd=self.directory, env=self.env | env, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{self.name}: exit code {done.returncode} of\n{script}\n{done.stdout[-3000:]}{done.stderr}")
        return done.stdout

    def export(self, script):
        self.env = dict(pair.split("=", 1) for pair in self.run(f"{script}env -0").split("\0") if pair)
        self.endpoint = self.env["AWS_ENDPOINT_URL_KMS"]
        file = configparser.ConfigParser()
        file.read(self.env["AWS_SHARED_CREDENTIALS_FILE"])
        self.credentials = dict(file["default"])

    def client(self, service="kms", **changes):
        """A boto3 client without a certificate and without retries."""
        settings = {"endpoint_url": self.endpoint, "region_name": REGION, "verify": self.env.get("AWS_CA_BUNDLE")}
        config = Config(retries={"total_max_attempts": 1})
        return boto3.client(service, config=config, **settings | self.credentials | changes)


def with_agent():
    way, address = Way("agent"), "127.0.0.1:7480"
    start, exports = blocks(GUIDE, "sh", "Start an agent")[:2]
    command = shlex.split(start.replace(address, "127.0.0.1:0"))
    agent = subprocess.Popen(command, cwd=way.directory, stdout=subprocess.PIPE, text=True)
    atexit.register(agent.terminate)
    way.export(exports.replace(f"http://{address}", agent.stdout.readline().split()[-1]))
    return way


def with_access_key():
    way = Way("SigV4")
    script = "".join(blocks(GUIDE, "sh", "Or create an access key"))
    way.export(script.replace("https://kms-1.example.com:7443", SIGV4_ENDPOINTS[0]))
    return way


AGENT, SIGV4 = WAYS = with_agent(), with_access_key()
