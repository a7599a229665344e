"""An S3 server with the bucket `example`, for the machines of machines.py. It runs in the operator's network."""

import subprocess
from pathlib import Path

PORT = 9000
VARIABLES = {
    "AWS_ENDPOINT_URL_S3": f"http://laptop.example.test:{PORT}",
    "AWS_ALLOW_HTTP": "true",
    "AWS_ACCESS_KEY_ID": "test",
    "AWS_SECRET_ACCESS_KEY": "secret-of-the-bucket",
    "AWS_EC2_METADATA_DISABLED": "true",
}
SERVER = f"""
import os, sys, urllib.request
os.environ["S3_IGNORE_SUBDOMAIN_BUCKETNAME"] = "true"
from moto.server import ThreadedMotoServer
ThreadedMotoServer("0.0.0.0", {PORT}, verbose=False).start()
direct = urllib.request.build_opener(urllib.request.ProxyHandler({{}}))
direct.open(urllib.request.Request("http://127.0.0.1:{PORT}/example", method="PUT"))
print("ready", flush=True)
sys.stdin.read()
"""


def start_bucket(network: Path) -> subprocess.Popen[str]:
    """Installs and starts moto. The server ends when its standard input is closed."""
    install = [Path(__file__).parents[1] / "lib/install-moto"]
    python = subprocess.run(install, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    command = ["nsenter", f"--net={network}", python, "-c", SERVER]
    server = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    )
    if not server.stdout or server.stdout.readline() != "ready\n":
        raise RuntimeError("moto does not start")
    return server
