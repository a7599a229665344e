import json
import unittest

from compatibility.protocols.calls import Calls
from compatibility.protocols.transit import Transit
from compatibility.release import RELEASES, Release
from compatibility.surface.json_shapes import compare_shapes
from lib.harness.web import Response

ROUTE = "POST transit/random"
RELEASED = Release(RELEASES / "df26f7a1").read("protocols")
ENVELOPE = dict.fromkeys(["auth", "warnings", "wrap_info"]) | {
    "request_id": "",
    "lease_id": "",
    "lease_duration": 0,
    "renewable": False,
}


class Agent:
    """Stands in for the agent, with a single route."""

    def __init__(self, path="/v1/transit/random", fields=("bytes", "format"), data=None):
        self.path = path
        self.fields = fields
        self.data = data or {"random_bytes": "00"}

    def send(self, _method, path, body, _headers):
        if path != self.path:
            return Response(404, b'{"errors": []}')
        if any(isinstance(json.loads(body).get(name), list) for name in self.fields):
            return Response(400, b'{"errors": []}')
        return Response(200, json.dumps(ENVELOPE | {"data": self.data}).encode())


class TransitTest(unittest.TestCase):
    def breaks(self, **changes):
        calls = Calls("transit")
        Transit(Agent(**changes), "token", calls).call(ROUTE, bytes=16, format="hex")
        released = {name: value for name, value in RELEASED.items() if name.startswith(f"transit {ROUTE}: ")}
        return [line.removeprefix(f"transit {ROUTE}: ") for line in compare_shapes(released, calls.facts)]

    def test_a_new_field_passes(self):
        self.assertEqual(self.breaks(data={"random_bytes": "00", "source": "platform"}), [])

    def test_a_renamed_field_of_the_response_fails(self):
        self.assertEqual(self.breaks(data={"bytes": "00"}), ["$.data.random_bytes is gone (was: string)"])

    def test_a_retyped_field_of_the_response_fails(self):
        breaks = self.breaks(data={"random_bytes": [0]})
        self.assertEqual(breaks, ["$.data.random_bytes has changed from `string` to `array`"])

    def test_an_ignored_field_of_the_request_fails(self):
        self.assertEqual(self.breaks(fields=["bytes", "encoding"]), ["request field format is gone (was: read)"])

    def test_a_moved_route_fails(self):
        self.assertIn("status has changed from `200` to `404`", self.breaks(path="/v1/sys/tools/random"))
