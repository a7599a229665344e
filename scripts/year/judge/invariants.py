"""The checkers of the history: ciphertexts, revoked rights and borders."""

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from year.history import (
    Call,
    Event,
    Loss,
    Mark,
    Operation,
    Phase,
    Pin,
    Revocation,
    Sighting,
    Suspension,
    Verdict,
    select,
    select_calls,
)

# Where the details of a lost change name its new material. A stored key is lost alone, without its parent.
KEY_ID = re.compile(r":key/([\w-]+)")
LOST_MATERIAL = {
    "CreateKey": KEY_ID,
    "RotateKey": KEY_ID,
    "RotateKeyOnDemand": KEY_ID,
    "CreateStoredKey": re.compile(r"\bStoredKeyId=(\w+)"),
}


def read_losses(changes: Iterable[Mapping[str, str]], time: float) -> Iterator[Loss]:
    """The key material in a list of lost changes, which a command has printed at `time`."""
    for change in changes:
        if (pattern := LOST_MATERIAL.get(change["action"])) and (found := pattern.search(change["details"])):
            yield Loss(found[1], datetime.fromisoformat(change["time"]).timestamp(), time)


def find_lost_ciphertexts(events: Sequence[Event]) -> Iterator[str]:
    """A refusal is excused during a recovery or a suspension, and by a stated loss. A wrong plaintext never is."""
    encryptions = _acknowledged(events)
    losses = select(events, Loss)
    recoveries = _disasters(events, until=Phase.RECOVERED)
    suspensions = select(events, Suspension)
    for call in select_calls(events, Operation.DECRYPT):
        encryption = encryptions[call.subject]
        excuses = recoveries + [(it.requested, it.time) for it in suspensions if _client_of(call) in it.clients]
        if call.verdict == Verdict.OK and call.detail != encryption.detail:
            yield f"{call.subject} decrypts to another plaintext at {_clock(call.ended)}"
        elif call.verdict == Verdict.REFUSED and not _overlaps(call, excuses) and not _is_lost(encryption, losses):
            made = f"from {_clock(encryption.ended)}, under {encryption.target}"
            yield f"{call.subject} ({made}) is refused at {_clock(call.ended)}: {call.detail}"


def find_unread_ciphertexts(events: Sequence[Event], since: float) -> Iterator[str]:
    """An outage breaks no promise by itself, so in the end each ciphertext must have been decrypted again."""
    calls = select_calls(events, Operation.DECRYPT)
    read = {call.subject for call in calls if call.verdict == Verdict.OK and call.began >= since}
    losses = select(events, Loss)
    for name, encryption in _acknowledged(events).items():
        if name not in read and not _is_lost(encryption, losses):
            yield f"{name} has not been decrypted since {_clock(since)}"


def find_working_revoked_rights(events: Sequence[Event]) -> Iterator[str]:
    """A disaster may bring a right back until the operator has repeated the lost changes."""
    revoked_at = {it.right: it.time for it in select(events, Revocation)}
    repairs = _disasters(events, until=Phase.CHANGES_REPEATED)
    for call in select_calls(events, Operation.PROBE):
        since = revoked_at.get(call.subject, math.inf)
        if call.verdict == Verdict.OK and call.began > since and not _overlaps(call, repairs):
            yield f"{call.subject}, revoked at {_clock(since)}, works at {call.target} at {_clock(call.ended)}"


def find_served_suspended_clients(events: Sequence[Event]) -> Iterator[str]:
    for it in select(events, Suspension):
        for call in select(events, Call):
            is_inside = it.since <= call.began and call.ended <= it.until
            if is_inside and call.verdict == Verdict.OK and _client_of(call) in it.clients:
                yield f"{call.subject} is served at {_clock(call.ended)}, although its account is suspended"


def find_unproven_revocations(events: Sequence[Event], since: float) -> Iterator[str]:
    """A refusal proves a revocation only if the same probe has worked before."""
    probes = select_calls(events, Operation.PROBE)
    for revocation in select(events, Revocation):
        own = [call for call in probes if call.subject == revocation.right]
        if not any(call.verdict == Verdict.OK and call.ended <= revocation.time for call in own):
            yield f"{revocation.right} never worked, so its refusal proves nothing"
        if not any(call.verdict == Verdict.REFUSED and call.began >= since for call in own):
            yield f"{revocation.right} has not been refused since {_clock(since)}"


def find_border_crossings(events: Sequence[Event]) -> Iterator[str]:
    """The scenario pins each key at its creation and loosens no rule, so the times do not matter."""
    pins = select(events, Pin)
    for sighting in select(events, Sighting):
        for pin in pins:
            if pin.key in sighting.keys and (outside := sorted(set(sighting.regions) - set(pin.regions))):
                yield f"{sighting.source} puts {pin.key} into {', '.join(outside)} at {_clock(sighting.time)}"


def _client_of(call: Call) -> str:
    return call.subject.partition("/")[0]


def _acknowledged(events: Sequence[Event]) -> dict[str, Call]:
    return {call.subject: call for call in select_calls(events, Operation.ENCRYPT) if call.verdict == Verdict.OK}


def _is_lost(encryption: Call, losses: Sequence[Loss]) -> bool:
    """A loss covers neither the earlier versions of its key, nor what the key encrypts after the recovery."""
    return any(
        it.key == encryption.target and it.since <= encryption.ended and encryption.began <= it.time for it in losses
    )


def _disasters(events: Sequence[Event], until: Phase) -> list[tuple[float, float]]:
    """The time from each loss to the next mark of this phase."""
    marks = select(events, Mark)
    ends = [mark.time for mark in marks if mark.phase == until]
    starts = [mark.time for mark in marks if mark.phase == Phase.LOST]
    return [(start, min((end for end in ends if end >= start), default=math.inf)) for start in starts]


def _overlaps(call: Call, periods: Iterable[tuple[float, float]]) -> bool:
    return any(start <= call.ended and call.began <= end for start, end in periods)


def _clock(time: float) -> str:
    """In UTC, like the logs of the nodes."""
    return datetime.fromtimestamp(time, UTC).time().isoformat("milliseconds")
