"""What the clients and the operator have seen, as events in memory and as JSON lines in a file."""

import json
import threading
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from time import time as now
from typing import IO, TypeVar, get_args


class Verdict(StrEnum):
    OK = "ok"
    # The service has decided against the call.
    REFUSED = "refused"
    # No answer, or an answer that asks for a retry.
    UNAVAILABLE = "unavailable"


class Operation(StrEnum):
    ENCRYPT = "encrypt"
    DECRYPT = "decrypt"
    # A use of a right.
    PROBE = "probe"


class Phase(StrEnum):
    STEP = "step"
    FAULT = "fault"
    # A disaster has these three marks, in this order.
    LOST = "lost"
    CHANGES_REPEATED = "changes repeated"
    RECOVERED = "recovered"


@dataclass(frozen=True)
class Mark:
    phase: Phase
    note: str = ""
    time: float = field(default_factory=now)


@dataclass(frozen=True)
class Call:
    operation: Operation
    # The id of a ciphertext, or the name of a right.
    subject: str
    verdict: Verdict
    began: float
    ended: float
    # The plaintext in hex, which is random. For a failure, the error.
    detail: str = ""
    # For an encryption, the id of the key or of the stored key. For a probe, the node.
    target: str = ""


@dataclass(frozen=True)
class Revocation:
    """An acknowledged end of a right."""

    right: str
    # The audit action, and a text that only the entries about this right have.
    action: str
    marker: str
    time: float = field(default_factory=now)


@dataclass(frozen=True)
class Suspension:
    """The account of `clients` was surely suspended from `since` to `until`, and perhaps from `requested` to `time`."""

    clients: list[str]
    requested: float
    since: float
    until: float
    time: float = field(default_factory=now)


@dataclass(frozen=True)
class Loss:
    """A recovery has stated that the material which `key` got at `since` is gone."""

    key: str
    since: float
    time: float = field(default_factory=now)


@dataclass(frozen=True)
class Pin:
    key: str
    regions: list[str]
    time: float = field(default_factory=now)


@dataclass(frozen=True)
class Sighting:
    """`source` shows that `keys` exist in `regions`, or may go there."""

    source: str
    keys: list[str]
    regions: list[str]
    time: float = field(default_factory=now)


Event = Mark | Call | Revocation | Suspension | Loss | Pin | Sighting
E = TypeVar("E", bound=Event)


class History:
    """Takes events from any thread. The file is complete even after a crash."""

    def __init__(self, file: IO[str]) -> None:
        self._file = file
        self._events: list[Event] = []
        self._lock = threading.Lock()

    def add(self, event: Event) -> None:
        with self._lock:
            self._events.append(event)
            print(json.dumps({"event": type(event).__name__, **asdict(event)}), file=self._file, flush=True)

    def events(self) -> list[Event]:
        with self._lock:
            return list(self._events)


def parse_events(lines: Iterable[str]) -> list[Event]:
    """The enums stay strings, which compare equal to their members."""
    kinds = {kind.__name__: kind for kind in get_args(Event)}
    return [kinds[fields.pop("event")](**fields) for fields in map(json.loads, lines)]


def select(events: Iterable[Event], kind: type[E]) -> list[E]:
    return [event for event in events if isinstance(event, kind)]


def select_calls(events: Iterable[Event], operation: Operation) -> list[Call]:
    return [call for call in select(events, Call) if call.operation == operation]
