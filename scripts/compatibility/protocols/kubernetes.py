"""The three calls of Kubernetes KMS v2, at the agent. Fields go by their numbers, as in kube-apiserver."""

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from compatibility.protocols.calls import Calls
from lib.harness.waiting import DEADLINE_SECS, wait_for

LENGTH_DELIMITED = 2
SEED = bytes(range(32))


def observe(calls: Calls, endpoint: str) -> None:
    with grpc.insecure_channel(endpoint, [("grpc.default_authority", "localhost")]) as channel:

        def call(name: str, *fields: bytes) -> dict[int, bytes]:
            code, response = wait_for(f"KMS v2 {name}", lambda: attempt(channel, name.split()[0], fields))
            calls.record(name, code.name, None)
            for number in response:
                calls.note(name, f"field {number}", "bytes")
            return response

        wait_for("a good status of KMS v2", lambda: _is_healthy(channel))
        status = call("Status")
        calls.note("Status", "value of version", status[1].decode())
        encrypted = call("Encrypt", SEED, b"uid")
        calls.note("Encrypt", "has the key id of Status", encrypted[2] == status[3])
        decrypted = call("Decrypt", encrypted[1], b"uid", encrypted[2])
        calls.note("Decrypt", "returns the plaintext", decrypted[1] == SEED)
        call("Decrypt (damaged)", encrypted[1][:-1], b"uid", encrypted[2])


def _is_healthy(channel: grpc.Channel) -> bool:
    """An error counts too, so that the caller records it."""
    answer = attempt(channel, "Status", ())
    return answer is not None and (answer[0] != grpc.StatusCode.OK or answer[1].get(2) == b"ok")


def attempt(
    channel: grpc.Channel, method: str, fields: tuple[bytes, ...]
) -> tuple[grpc.StatusCode, dict[int, bytes]] | None:
    """Sends the fields 1, 2, … of at most 127 bytes each. Returns None during an outage."""
    request = b"".join(
        bytes([number << 3 | LENGTH_DELIMITED, len(value)]) + value for number, value in enumerate(fields, 1)
    )
    send: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/v2.KeyManagementService/{method}")
    try:
        response = send(request, timeout=DEADLINE_SECS)
    except grpc.RpcError as error:
        is_outage = error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
        return None if is_outage else (error.code(), {})
    parsed = UnknownFieldSet(Empty.FromString(response))
    unknown = [parsed[index] for index in range(len(parsed))]
    return grpc.StatusCode.OK, {it.field_number: it.data for it in unknown if it.wire_type == LENGTH_DELIMITED}
