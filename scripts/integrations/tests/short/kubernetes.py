"""The three calls of KMS v2, from gRPC's own client. The long lane has the real API server."""

import os
import signal
import stat

import grpc
from integrations.harness.cluster import Cluster, audit, conclave, restart_agent, start_agent
from integrations.harness.processes import ok, refused, run, wait_for

SOCKET = "/run/kms.sock"


def call(method, *fields, authority="localhost"):
    """Takes and returns the fields 1, 2, … of a message of strings. A field of a request has at most 127 bytes."""
    request = b"".join(bytes([number << 3 | 2, len(value)]) + value for number, value in enumerate(fields, 1))
    with grpc.insecure_channel(f"unix://{SOCKET}", [("grpc.default_authority", authority)]) as channel:
        response = channel.unary_unary(f"/v2.KeyManagementService/{method}")(request, timeout=60)
    values = []
    while response:
        assert response[0] == (len(values) + 1) << 3 | 2, response
        # Only the cause in a bad status needs a second byte for its length.
        start, length = (2, response[1]) if response[1] < 128 else (3, response[1] - 128 + response[2] * 128)
        values.append(response[start : start + length])
        response = response[start + length :]
    return values


def refusal(method, *fields, **options):
    try:
        call(method, *fields, **options)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"{method} should fail")


def check_reach(agent):
    def wait_for_line(text):
        agent.wait_until(lambda: text in [line for line in agent.output().splitlines() if "kubernetes" in line][-1])

    refusal("Status", authority=SOCKET)
    wait_for_line("kube-apiserver before 1.32")
    call("Status")
    wait_for_line("healthy")
    ok("the log names the cause when a call has the socket's path as its host, as from an old API server")

    os.remove(SOCKET)
    agent.wait_until(lambda: "created it again" in agent.output())
    assert call("Status")[1] == b"ok" and stat.S_IMODE(os.stat(SOCKET).st_mode) == 0o600
    ok("a deleted socket comes back")


def main():
    cluster = Cluster("--nodes 1")
    key = conclave("key create")["arn"]
    rights = {"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Decrypt"], "Resource": key}
    env = cluster.create_principal("kubernetes", statements=rights)
    flags = f"--kubernetes-socket {SOCKET} --kubernetes-key {key} --kubernetes-check-interval"
    agent = start_agent(f"{flags} 3600", SOCKET, env)
    assert stat.S_IMODE(os.stat(SOCKET).st_mode) == 0o600
    wait_for("a check before the first call", lambda: audit("--principal kubernetes --action Decrypt"))
    refused(f"conclave agent {flags} 3600", "another agent is running", env)
    refused(f"conclave agent --kubernetes-socket @kms --kubernetes-key {key}", "abstract socket", env)

    first_id = call("Status")[2]
    assert all(call("Status") == [b"v2", b"ok", first_id] for _ in range(20))
    assert [entry["action"] for entry in audit("--principal kubernetes")] == ["Encrypt", "Decrypt"]
    ok("21 calls of Status make a single check")
    check_reach(agent)

    seed = os.urandom(32)
    ciphertext, key_id = call("Encrypt", seed, b"uid")
    assert key_id == first_id and seed not in ciphertext
    assert refusal("Decrypt", ciphertext[:-1], b"uid", key_id).code() == grpc.StatusCode.INVALID_ARGUMENT
    agent.stop(signal.SIGKILL)
    start_agent(f"{flags} 1", SOCKET, env)
    assert call("Status")[2] == first_id
    run(f"conclave key rotate {key}")
    wait_for("a new key id", lambda: call("Status")[2] != first_id)
    assert call("Encrypt", seed, b"uid")[1] == call("Status")[2]
    assert call("Decrypt", ciphertext, b"uid", key_id) == [seed]
    ok("the key id outlasts a crash of the agent and follows a rotation, and the old seed decrypts")

    run(f"conclave key disable {key}")
    assert "disabled" in refusal("Decrypt", ciphertext, b"uid", key_id).details()
    wait_for("a bad status", lambda: b"disabled" in call("Status")[1])
    ok("a disabled key stops the next call, and Status names the cause")
    restart_agent(SOCKET)
    assert b"disabled" in call("Status")[1]
    run(f"conclave key enable {key}")
    assert call("Decrypt", ciphertext, b"uid", key_id) == [seed]
    ok("the agent starts again with the disabled key, and serves once it is enabled")
