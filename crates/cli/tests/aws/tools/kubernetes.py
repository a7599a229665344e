"""The calls of Kubernetes' aws-encryption-provider, by boto3 through the agent, and the agent's latency."""

import json
import os
import signal
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from harness import NODES, expect_that, make_key
from tools.ways import AGENT, CLUSTER, SIGV4

# A debug build shares its machine with other tests.
SECONDS_MAX = 1 if "CONCLAVE_SOAK" in os.environ else 4


def timed(call, **arguments):
    began = time.monotonic()
    return call(**arguments), time.monotonic() - began


def the_added_latency_is_measured():
    key = make_key()["Arn"]
    # Every way uses all three nodes in turn.
    sigv4 = [SIGV4.client(endpoint_url=endpoint) for endpoint in os.environ["CONCLAVE_SIGV4_ENDPOINTS"].split(",")]
    ways = {"certificate": NODES, "SigV4": sigv4, "agent": [AGENT.client()] * 3}
    seconds = {name: [] for name in ways}
    for turn in range(300):
        for name, clients in ways.items():
            seconds[name].append(timed(clients[turn % 3].encrypt, KeyId=key, Plaintext=bytes(1024))[1])
    print("median ms of Encrypt:", {name: round(statistics.median(times) * 1000, 2) for name, times in seconds.items()})


def every_call_is_answered_while_the_leader_dies():
    kms, key, context = AGENT.client(), make_key()["Arn"], {"cluster": "production"}

    def provider():
        """Encrypts and decrypts a seed and the text of the health check."""
        end, slowest = time.monotonic() + 3, 0
        while time.monotonic() < end:
            for plaintext in (os.urandom(32), b"foo"):
                encrypted, first = timed(kms.encrypt, KeyId=key, Plaintext=plaintext, EncryptionContext=context)
                decrypted, second = timed(kms.decrypt, CiphertextBlob=encrypted["CiphertextBlob"], EncryptionContext=context)
                assert decrypted["Plaintext"] == plaintext
                slowest = max(slowest, first, second)
        return slowest

    leader = json.loads(subprocess.check_output(["conclave", "--output=json", "status"]))["leader"]
    (pid,) = (node["pid"] for node in json.loads((CLUSTER / "cluster.json").read_text())["nodes"] if node["id"] == leader)
    with ThreadPoolExecutor() as threads:
        running = [threads.submit(provider) for _ in range(2)]
        kms.describe_key(KeyId=key)
        os.kill(pid, signal.SIGKILL)
        slowest = max(it.result() for it in running)
    print(f"slowest call with a node down: {slowest * 1000:.0f} ms")
    expect_that("the slowest call", slowest < SECONDS_MAX, slowest)


SECTIONS = [the_added_latency_is_measured, every_call_is_answered_while_the_leader_dies]
