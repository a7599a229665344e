"""An SDK that ignores the endpoint variables sends nothing to AWS, with the recipes of the guides.

The lane has only a loopback network, where a local server stands in for AWS. The domain is named after a real region,
so the SDK looks up the same names as it would for AWS.
"""

import re
import shlex
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, start_agent
from integrations.harness.processes import REPOSITORY, ok, refused, run

from lib.harness.client import encode
from lib.harness.tls import serve_https

NEEDS = ["boto3-of-debian-12", "boto3-oldest"]
OLD, OLDEST_THAT_WORKS = ({"PYTHONPATH": f"bin/{name}"} for name in NEEDS)
REGION = "us-east-1"
AWS_HOSTS = [f"kms.{REGION}.amazonaws.com", f"sts.{REGION}.amazonaws.com", "sts.amazonaws.com"]
PROGRAM = """
import os, sys, boto3
endpoint = os.environ["AWS_ENDPOINT_URL_KMS"] if "with-endpoint" in sys.argv else None
boto3.client("kms", endpoint_url=endpoint).encrypt(KeyId="alias/app", Plaintext=b"the plaintext")
"""
ENCRYPT = f"{sys.executable} encrypt.py"
# botocore takes this file in place of the public CAs, unless AWS_CA_BUNDLE is set.
COMMON = {"REQUESTS_CA_BUNDLE": "aws.pem", "AWS_MAX_ATTEMPTS": "1"}
WITHOUT_GUARD = {"AWS_CA_BUNDLE": None}
WITHOUT_KEY = {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}


def main():
    cluster = Cluster(f"--nodes 1 --domain-name {REGION} --agent 0 --sigv4")
    run("conclave key create --alias alias/app")
    Path("encrypt.py").write_text(PROGRAM)
    Path("token").write_text("the-token")
    received = start_stand_in()
    login = WITHOUT_KEY | {
        "AWS_WEB_IDENTITY_TOKEN_FILE": "token",
        "AWS_ROLE_ARN": "arn:aws:iam::000000000000:role/app",
    }

    for env, secret in (({}, encode(b"the plaintext")), (login, "the-token")):
        refused(ENCRYPT, "403", COMMON | OLD | env | WITHOUT_GUARD)
        assert secret in received.pop()
    ok("without AWS_CA_BUNDLE, Debian 12's boto3 sends its plaintext or its token to the address of AWS")
    refused(ENCRYPT, "CERTIFICATE_VERIFY_FAILED", COMMON | OLD | login | {"AWS_CA_BUNDLE": cluster.ca})
    assert not received
    ok("with it, the token stays")

    start, exports = read_blocks("aws-clients", "Start an agent")[:2]
    start_agent(start.removeprefix("conclave agent"), 7480)
    access_key = "".join(read_blocks("aws-clients", "Or create an access key"))
    suite = shlex.split(read_blocks("test-suites", "Run a test suite")[0])[-1].replace("./run-tests", "env -0")
    recipes = {
        "the guide's test suite": read_variables(suite, {}),
        "the guide's agent": follow(exports),
        "the guide's access key": follow(access_key.replace("kms-1.example.com:7443", cluster.nodes[0].sigv4)),
    }
    for name, env in recipes.items():
        before = len(audit("--action Encrypt"))
        refused(ENCRYPT, "CERTIFICATE_VERIFY_FAILED", COMMON | OLD | env)
        run(f"{ENCRYPT} with-endpoint", COMMON | OLD | env)
        run(ENCRYPT, COMMON | OLDEST_THAT_WORKS | env)
        assert not received and len(audit("--action Encrypt")) == before + 2
        ok(f"{name}: the old boto3 sends nothing, and works with endpoint_url; 1.28.0 works without")


def read_blocks(guide, heading):
    section = (REPOSITORY / f"docs/guides/{guide}.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE)


def follow(script):
    """Returns the variables after the commands, in a shell that has none of the AWS settings of `dev`."""
    blank = WITHOUT_KEY | WITHOUT_GUARD | {"AWS_ENDPOINT_URL_KMS": None, "AWS_ENDPOINT_URL_STS": None}
    return blank | read_variables(script.replace("=local", f"={REGION}") + "env -0", blank)


def read_variables(script, env):
    output = run(f"sh -ec {shlex.quote(script)}", env)
    return dict(pair.split("=", 1) for pair in output.split("\0") if pair.startswith("AWS_"))


def start_stand_in():
    """Serves AWS's names on loopback, and returns the list that gets the body of each request."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            received.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(403)
            self.end_headers()
            self.wfile.write(b"<ErrorResponse><Error><Code>403</Code></Error></ErrorResponse>")

        def log_message(self, *_):
            pass

    Path("hosts").write_text(f"127.0.0.1 localhost {' '.join(AWS_HOSTS)}\n")
    run("mount --bind hosts /etc/hosts")
    names = ",".join(f"DNS:{host}" for host in AWS_HOSTS)
    subject = f"-subj /CN=stand-in -addext subjectAltName={names}"
    run(f"openssl req -x509 -newkey rsa:2048 -noenc {subject} -keyout aws.key -out aws.pem")
    serve_https(HTTPServer(("127.0.0.1", 443), Handler), "aws")
    return received
