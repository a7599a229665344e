"""Calls the XKS listeners of three nodes at a fixed rate, and fails unless p99 is below AWS's timeout.

The loop is open: a latency counts from the planned time of the call, so a stall also delays the waiting calls.
The client signs before the run and checks every answer afterwards, to leave the processors to the nodes.
"""

import argparse
import gc
import json
import math
import os
import re
import selectors
import socket
import ssl
import sys
import time
import uuid
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from integrations import sandbox
from integrations.tests.support import xks

AWS_TIMEOUT_MS = 250
# Enough for 1,800 calls a second that all take as long as the timeout.
CONNECTIONS_PER_NODE = 150
# The signing and the run must fit into the five minutes of a signature.
CALLS_MAX = 250_000
SECONDS_MAX = 120
DRAIN_SECS_MAX = 60
HEAD = re.compile(rb"HTTP/1.1 (\d+).*?\r\ncontent-length: (\d+).*?\r\n\r\n", re.DOTALL | re.IGNORECASE)


@dataclass(slots=True)
class Call:
    port: int
    body: dict
    request: bytes
    # The expected result of a decryption.
    plaintext: bytes | None = None
    response: bytes = b""
    latency_ms: float = math.inf


def launch():
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/xks", description=__doc__)
    parser.add_argument("--rate", type=int, default=1800, help="calls a second; default: AWS's quota of 1800")
    parser.add_argument("--seconds", type=int, default=20, help="default: 20")
    settings = parser.parse_args()
    if not (1 <= settings.seconds <= SECONDS_MAX and 2 <= settings.rate * settings.seconds <= CALLS_MAX):
        parser.error(f"a run has 1 to {SECONDS_MAX} seconds, and 2 to {CALLS_MAX} calls")
    sandbox.run_benchmark(__spec__.name, vars(settings))


def main():
    settings = json.loads(Path("settings.json").read_text())
    _, store = xks.start_cluster()
    calls = plan_calls(store, settings["rate"] * settings["seconds"])
    idle = {node.port: [connect(node) for _ in range(CONNECTIONS_PER_NODE)] for node in store.on_each_node()}
    gc.disable()
    began, processor_began = time.monotonic(), time.process_time()
    send_calls(calls, settings["rate"], idle)
    seconds, processor_seconds = time.monotonic() - began, time.process_time() - processor_began

    outcomes = Counter(check_answer(call) for call in calls)
    print(f"{settings['rate']} calls a second offered, {outcomes['ok'] / seconds:.0f} answered: {dict(outcomes)}")
    print(f"The client used {processor_seconds / seconds:.2f} of {len(os.sched_getaffinity(0))} processors.\n")
    print(f"| call | count | p50, ms | p99, ms | p99.9, ms | max, ms | over {AWS_TIMEOUT_MS} ms |\n{'|---' * 7}|")
    for name, group in [("encrypt", calls[::2]), ("decrypt", calls[1::2]), ("all", calls)]:
        figures = " | ".join(f"{percentile_ms(group, share):.1f}" for share in (0.5, 0.99, 0.999, 1))
        print(f"| {name} | {len(group)} | {figures} | {sum(call.latency_ms > AWS_TIMEOUT_MS for call in group)} |")
    if outcomes["ok"] < len(calls) or percentile_ms(calls, 0.99) >= AWS_TIMEOUT_MS:
        sys.exit(f"FAILED: a call has failed, or p99 is not below {AWS_TIMEOUT_MS} ms")


def plan_calls(store, count):
    """Alternates between encrypt and decrypt, and between the nodes."""
    plaintexts = [os.urandom(256) for _ in range(51)]
    samples = [(plaintext, store.encrypt(plaintext, os.urandom(256), kmsViaService="s3")) for plaintext in plaintexts]
    nodes, calls = store.on_each_node(), []
    for index in range(count):
        node, (plaintext, encrypted) = nodes[index % len(nodes)], samples[index % len(samples)]
        if index % 2 == 0:
            body = xks.encrypt_body(plaintext, os.urandom(256), kmsViaService="s3")
            calls.append(Call(node.port, body, serialize(node.sign("encrypt", body))))
        else:
            body = xks.with_facts(encrypted, kmsRequestId=str(uuid.uuid4()))
            calls.append(Call(node.port, body, serialize(node.sign("decrypt", body)), plaintext))
    return calls


def serialize(request):
    url = urlsplit(request.url)
    headers = {"Host": url.netloc, "Content-Length": len(request.data), **request.headers}
    lines = [f"POST {url.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    return "\r\n".join(lines).encode() + request.data


def connect(node):
    """Returns a connection that has passed a health check. A node soon closes a connection without a request."""
    plain = socket.create_connection(("127.0.0.1", node.port), DRAIN_SECS_MAX)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream = ssl.create_default_context(cafile=xks.CA).wrap_socket(plain, server_hostname="localhost")
    stream.sendall(serialize(node.sign("health", xks.health_body())))
    response = read_response(stream)
    assert HEAD.match(response)[1] == b"200", response
    return stream


def read_response(stream):
    response = b""
    while not (head := HEAD.match(response)) or len(response) < head.end() + int(head[2]):
        received = stream.recv(16384)
        assert received, "a node has closed a connection"
        response += received
    return response


def send_calls(calls, rate, idle):
    """Fills in the response and the latency of each call. `idle` has the free connections of each port."""
    running, sent, began = selectors.DefaultSelector(), 0, time.monotonic()
    deadline = began + len(calls) / rate + DRAIN_SECS_MAX
    while (sent < len(calls) or running.get_map()) and time.monotonic() < deadline:
        wait_secs = 1
        while sent < len(calls) and idle[calls[sent].port]:
            call, planned = calls[sent], began + sent / rate
            if planned > time.monotonic():
                wait_secs = planned - time.monotonic()
                break
            stream = idle[call.port].pop()
            stream.sendall(call.request)
            running.register(stream.fileno(), selectors.EVENT_READ, (stream, call, planned))
            sent += 1
        for ready, _ in running.select(wait_secs):
            stream, call, planned = running.unregister(ready.fd).data
            call.response = read_response(stream)
            call.latency_ms = (time.monotonic() - planned) * 1000
            idle[call.port].append(stream)


def check_answer(call):
    """Returns `ok` or the kind of the failure. A wrong result ends the benchmark."""
    if not (head := HEAD.match(call.response)):
        return "no answer"
    answer = json.loads(call.response[head.end() :])
    if head[1] != b"200":
        return answer["errorName"]
    if call.plaintext is None:
        xks.decrypt_body(call.body, answer)
    else:
        assert xks.decode(answer["plaintext"]) == call.plaintext
    return "ok"


def percentile_ms(calls, share):
    return sorted(call.latency_ms for call in calls)[math.ceil(share * len(calls)) - 1]


if __name__ == "__main__":
    launch()
