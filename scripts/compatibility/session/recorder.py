"""Runs the steps of the session, and records the shape of each output."""

import json
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from compatibility.report import GateError, Report
from compatibility.surface.facts import Facts
from compatibility.surface.json_shapes import read_shape
from lib.harness.client import Client, Json

# The exit codes of a cluster that does not answer. Each further step would wait for its timeout.
OUTAGE_CODES = (3, 4)
# The fields of a node that are null until the leader has measured them.
MEASUREMENTS = ["lag_ms", "round_trip_us"]


@dataclass
class Observations:
    """The facts that the session has shown."""

    json: Facts = field(default_factory=dict)
    exit_codes: Facts = field(default_factory=dict)
    http: Facts = field(default_factory=dict)
    metrics: Facts = field(default_factory=dict)
    commands: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class Recorder:
    """Releases refer to a step by its command and its variant, so a step is never renamed or removed."""

    client: Client
    seen: Observations
    report: Report

    def using(self, client: Client) -> "Recorder":
        return replace(self, client=client)

    def as_principal(self, name: str) -> "Recorder":
        return self.using(self.client.as_principal(name))

    def run_scenes(self, scenes: Sequence[Callable[["Recorder"], None]]) -> None:
        for scene in scenes:
            with self.report.guard(f"session, scene {scene.__name__}"):
                scene(self)

    def step(
        self,
        command: str,
        arguments: str = "",
        variant: str = "",
        codes: Collection[int] = (0,),
        untyped: Collection[str] = (),
        attempts: int = 1,
    ) -> Json:
        """Returns the result. After an unexpected exit code, the step reports a break and returns an empty object.

        The fields in `untyped`, at any depth, vary with timing, so the step records only their presence.
        Further `attempts` are for a command that is refused without effect if a busy node answers late.
        """
        outcome = self.client.attempt(f"{command} {arguments}")
        for _ in range(attempts - 1):
            if outcome.code not in codes:
                outcome = self.client.attempt(f"{command} {arguments}")
        self.seen.commands.add(command)
        if outcome.code not in codes or not outcome.stdout:
            message = f"`conclave {command} {arguments}` failed with {outcome}"
            if outcome.code in OUTAGE_CODES:
                raise GateError(message)
            self.report.add("session", [message])
            return {}
        return self.record(command, _erase(json.loads(outcome.stdout), untyped), variant)

    def record(self, command: str, output: Json, variant: str = "") -> Json:
        name = f"{command} ({variant})" if variant else command
        if f"{name}: $" in self.seen.json:
            raise GateError(f"the session has two steps `{name}`; give the new step a variant")
        self.seen.commands.add(command)
        self.seen.json.update(read_shape(name, output))
        return output

    def provoke(self, situation: str, line: str, has_json: bool = True) -> None:
        """Records the exit code of a command, and the shape and the name of the command's error."""
        outcome = self.client.attempt(line)
        self.seen.exit_codes[situation] = str(outcome.code)
        if has_json and outcome.code != 0:
            error = self.record("error", json.loads(outcome.stderr.splitlines()[-1]), situation)
            self.seen.exit_codes[f"{situation}: error name"] = error["error"]["name"]


def has_measurements(output: Json) -> bool:
    return any(all(node[name] is not None for name in MEASUREMENTS) for node in output["nodes"])


def _erase(value: Json, names: Collection[str]) -> Json:
    if isinstance(value, dict):
        return {name: None if name in names else _erase(field, names) for name, field in value.items()}
    return [_erase(item, names) for item in value] if isinstance(value, list) else value
