"""Who is away: the absences that every run has, and seeded leave."""

import random
import re
import shutil
from base64 import b64decode
from dataclasses import dataclass

from lib.harness.waiting import HarnessError
from ten_years.founding import GRANTED_FILE, GRANTED_TEXT, GRANTEE
from ten_years.people import FIRST_ACCOUNT, Person, Report, Staff
from ten_years.service import read_validity
from ten_years.site import FOUNDER

# Whoever follows the reminders can stay away for this long, and needs no help afterwards.
ALONE_DAYS_MAX = 190
# Seeded leave ends at the first working day after these days, which stays within the limit above.
LEAVE_DAYS = range(14, 100)
LEAVE_CHANCE = 0.2


@dataclass(frozen=True)
class Absence:
    """Begins on the first working day from `first_day` on at which the whole account is present."""

    first_day: int
    names: tuple[str, ...]
    # With 0, the person has only lost their laptop.
    days: int


PLANNED = (
    # The whole team, so that only the first account can notice.
    Absence(0, ("lab.eve", "lab.fay"), 600),
    Absence(0, (GRANTEE,), 190),
    # The first certificate of a founder comes from the root.
    Absence(210, ("dave",), 190),
    Absence(210, (GRANTEE,), 500),
    Absence(1100, ("pay.ben",), 0),
    Absence(1500, (FOUNDER,), 190),
    Absence(2500, (GRANTEE,), 500),
)


class Absences:
    def __init__(self, staff: Staff, seed: int) -> None:
        self._staff = staff
        self._random = random.Random(seed)
        self._planned = list(PLANNED)
        # The earliest day of return, by name.
        self._returns: dict[str, int] = {}
        # The days on which a planned absence ends.
        self.fixed_days: set[int] = set()
        self._returned: list[Person] = []

    def begin_day(self, day: int) -> list[str]:
        """Lets people return. Returns a note for each."""
        self._returned = [self._staff.people[name] for name, first in self._returns.items() if first <= day]
        for person in self._returned:
            del self._returns[person.name]
            person.is_away = False
        return [f"{it.name} is back{', and needs help' if it.needs_help else ''}" for it in self._returned]

    def check(self, reports: dict[str, Report]) -> None:
        """After the chores, old laptops are refused, grants work, and the first account knows of an empty team."""
        for person in self._returned:
            if (person.site.folder / _old_laptop(person)).exists():
                _assert_refused(person, f"{_old_laptop(person)}/client")
                shutil.rmtree(person.site.folder / _old_laptop(person))
        if (grantee := self._staff.people[GRANTEE]).can_work:
            plaintext = b64decode(grantee.client.call(f"decrypt --in {GRANTED_FILE}")["plaintext"])
            if plaintext != GRANTED_TEXT.encode():
                raise HarnessError(f"{GRANTEE} decrypts a wrong plaintext")
        report = reports[self._staff.operator.name]
        for team in set(self._staff.list_accounts()) - {FIRST_ACCOUNT}:
            is_empty = all(it.needs_help and _has_expired(it) for it in self._staff.of_account(team))
            row = report.find("account-locked-out", team)
            if is_empty != bool(row and row["is_due"]):
                raise HarnessError(f"{team} has {'nobody' if is_empty else 'people'} left, but its row is {row}")

    def end_day(self, day: int) -> list[str]:
        """Sends people away. Returns a note for each absence."""
        notes = []
        for account in self._staff.list_accounts():
            people = self._staff.of_account(account)
            if any(person.is_away for person in people):
                continue
            planned = (it for it in self._planned if self._staff.people[it.names[0]].account == account)
            if (absence := next(planned, None)) and absence.first_day <= day:
                notes.append(self._begin(absence, day))
            elif self._random.random() < LEAVE_CHANCE * len(candidates := [it for it in people if it.has_terminal]):
                person = self._random.choice(candidates)
                person.is_away = True
                self._returns[person.name] = day + self._random.choice(LEAVE_DAYS)
                notes.append(f"{person.name} takes leave")
        return notes

    def _begin(self, absence: Absence, day: int) -> str:
        self._planned.remove(absence)
        for person in map(self._staff.people.__getitem__, absence.names):
            person.is_away = True
            person.needs_help = not 0 < absence.days <= ALONE_DAYS_MAX
            self._returns[person.name] = day + absence.days
            if person.needs_help:
                shutil.copytree(person.site.folder / person.laptop, person.site.folder / _old_laptop(person))
            if absence.days == 0:
                self._report_lost_laptop(person)
        if absence.days == 0:
            return f"{absence.names[0]} loses a laptop"
        self.fixed_days.add(day + absence.days)
        return f"{' and '.join(absence.names)} away for {absence.days} days"

    def _report_lost_laptop(self, person: Person) -> None:
        operator = self._staff.find_operator(person.account)
        assert operator, "the account's other operator is present"
        operator.client.call(f"certificate revoke --file {person.stem}.pem")
        shutil.rmtree(person.site.folder / person.laptop)


def _old_laptop(person: Person) -> str:
    return f"old-{person.laptop}"


def _has_expired(person: Person) -> bool:
    return read_validity(person.client, f"{person.stem}.pem")[1] < person.site.clock.now()


def _assert_refused(person: Person, stem: str) -> None:
    outcome = person.site.client(stem).attempt("principal list --timeout 10")
    if outcome.code == 0 or not re.search("expired|revoked", outcome.stderr):
        raise HarnessError(f"the old laptop of {person.name} should be refused, but ends with {outcome}")
