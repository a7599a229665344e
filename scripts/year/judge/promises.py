"""The promises of the scenario, and the error for a broken one."""

from collections.abc import Iterable, Sequence
from enum import StrEnum

from year.history import Event
from year.judge import invariants

VIOLATIONS_SHOWN = 5


class Promise(StrEnum):
    CIPHERTEXTS = "every acknowledged ciphertext decrypts, unless the stated loss covers it"
    RIGHTS = "no revoked right works"
    LIMITS = "a limit is exact"
    ERASURE = "a destroyed key is erased by its date, with a receipt"
    BORDERS = "no pinned key crosses a border"
    AUDIT = "the audit log verifies, and is complete"
    REPORT = "the report has every change of rights"
    NEIGHBOURS = "every node serves while a mount hangs"
    DISKS = "no disk fills up"
    DOCTOR = "doctor is green without a remedy"


class BrokenPromiseError(Exception):
    """The product has broken a promise. Any other error only means that the scenario cannot go on."""


def require(promise: Promise, violations: Iterable[str]) -> None:
    if found := list(violations):
        raise BrokenPromiseError(f"{promise}: {'; '.join(found[:VIOLATIONS_SHOWN])} ({len(found)} in total)")


def judge_history(events: Sequence[Event]) -> None:
    """Checks the promises that hold at any time."""
    require(Promise.CIPHERTEXTS, invariants.find_lost_ciphertexts(events))
    require(Promise.RIGHTS, invariants.find_working_revoked_rights(events))
    require(Promise.RIGHTS, invariants.find_served_suspended_clients(events))
    require(Promise.BORDERS, invariants.find_border_crossings(events))
