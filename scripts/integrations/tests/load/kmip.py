"""Measures KMIP's Get through the agent, beside GetStoredKey over gRPC. Both call the leader of three nodes.

Each client sends a prepared request on a TLS socket, and waits for a response with the key's value. A library for gRPC
would take more time than the agent adds, so the benchmark writes the few frames of HTTP/2 itself.
"""

import argparse
import itertools
import json
import math
import os
import socket
import statistics
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from integrations import sandbox
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import DEADLINE_SECS
from integrations.tests.kmip.agent import PARENT, PORT, start_kmip_agent, tls_context

from lib.harness.kmip import encode_get
from lib.harness.tls import client_context

WARM_UP_SECS = 0.5
BASELINE = "gRPC"
VALUE_BYTES = 32
# The frame types and flags of HTTP/2 (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# More than all responses of a run, so the client never has to widen the window again.
WINDOW_BYTES = 1 << 30


@dataclass(frozen=True)
class Run:
    per_second: float
    p50_ms: float
    p99_ms: float


class Connection:
    def __init__(self, port, tls):
        plain = socket.create_connection(("127.0.0.1", port), DEADLINE_SECS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket = tls.wrap_socket(plain, server_hostname="127.0.0.1")
        self._reader = self._socket.makefile("rb")

    def send(self, data):
        self._socket.sendall(data)

    def read(self, length):
        data = self._reader.read(length)
        assert len(data) == length, "the server has closed the connection"
        return data

    def close(self):
        self._reader.close()
        self._socket.close()


class KmipClient(Connection):
    def __init__(self, tls, request):
        super().__init__(PORT, tls)
        self._request = request

    def get(self):
        self.send(self._request)
        return self.read(int.from_bytes(self.read(8)[4:]))


class ReconnectingKmipClient:
    """Connects for each request, as pymongo and OpenBao do."""

    def __init__(self, tls, request):
        self._tls = tls
        self._request = request

    def get(self):
        with closing(KmipClient(self._tls, self._request)) as client:
            return client.get()

    def close(self):
        pass


class GrpcClient(Connection):
    """Reads no headers, because only a successful call has a message."""

    def __init__(self, port, tls, message):
        super().__init__(port, tls)
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":path": "/conclave.v1.Kms/GetStoredKey",
            ":authority": f"127.0.0.1:{port}",
            "content-type": "application/grpc",
            "te": "trailers",
        }
        # A zero byte begins a literal field in HPACK.
        self._headers = b"".join(b"\0" + with_length(name) + with_length(value) for name, value in headers.items())
        self._body = struct.pack(">BI", 0, len(message)) + message
        self._streams = itertools.count(1, 2)
        self.send(PREFACE + frame(SETTINGS, 0, 0, b"") + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES)))

    def get(self):
        stream = next(self._streams)
        self.send(frame(HEADERS, END_HEADERS, stream, self._headers) + frame(DATA, END_STREAM, stream, self._body))
        body = b""
        while True:
            length_and_type, flags, on_stream = struct.unpack(">IBI", self.read(9))
            frame_type = length_and_type & 0xFF
            payload = self.read(length_and_type >> 8)
            is_reset = frame_type == GOAWAY or (frame_type == RST_STREAM and on_stream == stream)
            assert not is_reset, f"the node has sent a frame of type {frame_type}: {payload!r}"
            if frame_type in (SETTINGS, PING) and not flags & ACK:
                self.send(frame(frame_type, ACK, 0, payload if frame_type == PING else b""))
            elif frame_type == DATA:
                body += payload
            elif frame_type == HEADERS and flags & END_STREAM:
                return body


def launch():
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/kmip", description=__doc__)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 16], help="default: 1 16")
    parser.add_argument("--seconds", type=int, default=2, help="the length of a run; default: 2")
    parser.add_argument("--rounds", type=int, default=5, help="the runs of each kind, which take turns; default: 5")
    settings = parser.parse_args()
    are_clients_valid = all(1 <= clients <= 128 for clients in settings.clients)
    if not (are_clients_valid and 1 <= settings.seconds <= 10 and 1 <= settings.rounds <= 10):
        parser.error("give 1 to 128 clients, 1 to 10 seconds, and 1 to 10 rounds")
    sandbox.run_benchmark(__spec__.name, vars(settings))


def main():
    settings = json.loads(Path("settings.json").read_text())
    cluster = Cluster()
    leader = cluster.leader()
    principal = start_kmip_agent(cluster, {"CONCLAVE_ENDPOINTS": f"https://{leader.api}"})
    stored_key_id = conclave(f"stored-key create {PARENT}", principal)["stored_key_id"]

    grpc_tls = client_context(cluster.ca, principal["CONCLAVE_CLIENT_CERT"], principal["CONCLAVE_CLIENT_KEY"])
    grpc_tls.set_alpn_protocols(["h2"])
    kmip_tls = tls_context()
    # The fields 1 and 2 of the protobuf message. The agent names the parent by its ARN too.
    message = b"\x0a" + with_length(conclave(f"key describe {PARENT}")["arn"]) + b"\x12" + with_length(stored_key_id)
    request = encode_get(stored_key_id)
    ways = {
        BASELINE: lambda: GrpcClient(int(leader.api.rpartition(":")[2]), grpc_tls, message),
        "KMIP": lambda: KmipClient(kmip_tls, request),
        "KMIP, a connection for each Get": lambda: ReconnectingKmipClient(kmip_tls, request),
    }
    with closing(ways[BASELINE]()) as client:
        response = client.get()
    assert stored_key_id.encode() in response, "GetStoredKey has failed over gRPC"
    # The value is the last field of the response.
    value = response[-VALUE_BYTES:]

    print(f"Three nodes, the agent and the clients on {len(os.sched_getaffinity(0))} cores.")
    print(f"Medians of {settings['rounds']} runs of {settings['seconds']} s.\n")
    print("| clients | protocol | Gets/s | against gRPC | p50, ms | added, ms | p99, ms |")
    print("|---:|---|---:|---:|---:|---:|---:|")
    for clients in settings["clients"]:
        runs = {name: [] for name in ways}
        for number in range(settings["rounds"]):
            for name in list(ways)[:: -1 if number % 2 else 1]:
                runs[name].append(measure(ways[name], clients, settings["seconds"], value))
        baseline = median_of(runs[BASELINE])
        for name in ways:
            run = median_of(runs[name])
            rate = f"{run.per_second:,.0f} | {run.per_second / baseline.per_second:.2f}"
            latency = f"{run.p50_ms:.2f} | {run.p50_ms - baseline.p50_ms:.2f} | {run.p99_ms:.2f}"
            print(f"| {clients} | {name} | {rate} | {latency} |")


def measure(connect, clients, seconds, value):
    start = time.monotonic() + WARM_UP_SECS

    def repeat_get(_):
        latencies_ms = []
        with closing(connect()) as client:
            while (sent := time.monotonic()) < start + seconds:
                response = client.get()
                if sent >= start:
                    latencies_ms.append((time.monotonic() - sent) * 1000)
                assert value in response, f"a Get of {type(client).__name__} has failed: {response!r}"
        return latencies_ms

    with ThreadPoolExecutor(clients) as threads:
        latencies_ms = sorted(itertools.chain.from_iterable(threads.map(repeat_get, range(clients))))
    assert latencies_ms, f"no Get has begun within {seconds} s; measure on an idle machine"
    p99_ms = latencies_ms[math.ceil(0.99 * len(latencies_ms)) - 1]
    return Run(len(latencies_ms) / seconds, statistics.median(latencies_ms), p99_ms)


def median_of(runs):
    return Run(
        statistics.median(run.per_second for run in runs),
        statistics.median(run.p50_ms for run in runs),
        statistics.median(run.p99_ms for run in runs),
    )


def frame(frame_type, flags, stream, payload):
    return struct.pack(">IBI", len(payload) << 8 | frame_type, flags, stream) + payload


def with_length(text):
    """A short string, which HPACK and protobuf encode alike."""
    assert len(text) < 127, text
    return bytes([len(text)]) + text.encode()


if __name__ == "__main__":
    launch()
