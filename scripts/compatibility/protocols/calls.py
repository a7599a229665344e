"""Sends the requests of a protocol, and turns the responses into facts."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus

from compatibility.report import GateError
from compatibility.surface.facts import Facts
from compatibility.surface.json_shapes import read_shape
from lib.harness.client import Json
from lib.harness.web import Response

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


def _invalidate_each_field(request: Json) -> Iterator[tuple[str, Json]]:
    """Yields the path of each field, and a copy of the request with an invalid value there."""
    for name, value in request.items():
        if isinstance(value, dict):
            for path, invalid in _invalidate_each_field(value):
                yield f"{name}.{path}", request | {name: invalid}
        else:
            yield name, request | {name: INVALID}
