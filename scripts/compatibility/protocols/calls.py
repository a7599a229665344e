"""Sends the requests of a protocol, and turns the responses into facts."""

import json
import ssl
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection

from compatibility.report import GateError
from compatibility.surface.facts import Facts
from compatibility.surface.json_shapes import read_shape
from lib.harness.client import Json
from lib.harness.waiting import DEADLINE_SECS, wait_for
from lib.harness.web import AccessKey, Response, sign_request

# No field of a request takes this value.
INVALID: Json = [[]]


@dataclass
class Calls:
    """The facts of one protocol. Releases refer to a call by its name, so a call is never renamed or removed."""

    protocol: str
    facts: Facts = field(default_factory=dict)

    def record(self, name: str, status: object, body: Json) -> None:
        if f"{self.protocol} {name}: status" in self.facts:
            raise GateError(f"{self.protocol} has two calls `{name}`")
        self.note(name, "status", status)
        self.facts.update(read_shape(f"{self.protocol} {name}", body))

    def note(self, name: str, subject: str, value: object) -> None:
        """Records a value that clients depend on."""
        self.facts[f"{self.protocol} {name}: {subject}"] = str(value)

    def call_json(self, name: str, send_body: Callable[[Json], Response], request: Json = None) -> Json:
        """Records the response, and which fields of the request the server reads.

        A server ignores an unknown field, so a field counts as read if an invalid value turns a success into a refusal.
        """
        response = send_body(request)
        body = json.loads(response.body or "null")
        self.record(name, response.status, body)
        if response.status < HTTPStatus.BAD_REQUEST:
            for path, invalid in _invalidate_each_field(request or {}):
                if send_body(invalid).status == HTTPStatus.BAD_REQUEST:
                    self.note(name, f"request field {path}", "read")
        return body


@dataclass(frozen=True)
class Server:
    address: str
    tls: ssl.SSLContext | None = None

    def send(self, method: str, path: str, body: str, headers: dict[str, str]) -> Response:
        """Like the clients of these protocols, the method waits while the server reports an outage."""

        def poll() -> Response | None:
            connection = (
                HTTPSConnection(self.address, timeout=DEADLINE_SECS, context=self.tls)
                if self.tls
                else HTTPConnection(self.address, timeout=DEADLINE_SECS)
            )
            with closing(connection):
                connection.request(method, path, body, headers)
                response = connection.getresponse()
                answer = Response(response.status, response.read().decode())
            return None if answer.status in (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT) else answer

        return wait_for(f"{self.address} to serve {path}", poll)

    def post_signed(self, path: str, body: str, headers: dict[str, str], key: AccessKey, service: str) -> Response:
        """Sends a POST with Signature Version 4."""
        return self.send(
            "POST", path, body, sign_request(headers | {"host": self.address}, body, key, service=service, path=path)
        )


def encode(data: bytes) -> str:
    return b64encode(data).decode()


def _invalidate_each_field(request: Json) -> Iterator[tuple[str, Json]]:
    """Yields the path of each field, and a copy of the request with an invalid value there."""
    for name, value in request.items():
        if isinstance(value, dict):
            for path, invalid in _invalidate_each_field(value):
                yield f"{name}.{path}", request | {name: invalid}
        else:
            yield name, request | {name: INVALID}
