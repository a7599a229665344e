"""One working day: everybody who is present reads the calendar, and does what is due."""

from concurrent.futures import ThreadPoolExecutor

from lib.harness.client import Json
from lib.harness.waiting import HarnessError, wait_for_value
from ten_years.people import FIRST_ACCOUNT, Person, Report, Staff
from ten_years.remedies import Remedies
from ten_years.site import DAY_SECS, Site
from ten_years.tally import Tally

# Half of a node's lifetime, less the time of a run.
NODE_DAYS_LEFT_MIN = 44


class Chores:
    def __init__(self, site: Site, staff: Staff, tally: Tally) -> None:
        # Whether the issuing CA has less than a year left.
        self._expects_ca_notice = False
        self._has_late_renewal = False
        self._site = site
        self._staff = staff
        self._tally = tally
        self._remedies = Remedies(site, staff, tally)

    def begin_day(self, expects_ca_notice: bool) -> None:
        self._expects_ca_notice = expects_ca_notice
        self._has_late_renewal = False

    def run(self) -> dict[str, Report]:
        """Returns what each person sees afterwards, by name."""
        for account in self._staff.list_accounts():
            if operator := self._staff.find_operator(account):
                self._follow_rows(operator)
        for person in self._staff.people.values():
            if person.needs_help and not person.is_away:
                raise HarnessError(f"no row of the calendar has brought {person.name} back")
        people = self._staff.list_working()
        with ThreadPoolExecutor() as pool:
            reports = list(pool.map(Person.run_doctor, people))
            self._has_late_renewal |= any(row["is_own"] for report in reports for row in report.due_rows)
            for index, notice in enumerate(list(pool.map(_read_notice, people, reports))):
                if notice:
                    reports[index] = self._renew(people[index], notice)
            healthy = pool.map(self._wait_until_healthy, people, reports)
            return {person.name: report for person, report in zip(people, healthy, strict=True)}

    def _renew(self, person: Person, notice: str) -> Report:
        self._remedies.renew(person, notice)
        report = person.run_doctor()
        if again := _read_notice(person, report):
            raise HarnessError(f"{person.name} has renewed, and still reads: {again}")
        return report

    def _follow_rows(self, operator: Person) -> None:
        due = operator.run_doctor().due_rows
        followed = [_identify(row) for row in due if self._remedies.follow(operator, row)]
        if self._tally.offline_ca_uses:
            raise HarnessError(f"the calendar asks {operator.name} for the offline CA: {due}")
        if followed and (left := [row for row in operator.run_doctor().due_rows if _identify(row) in followed]):
            raise HarnessError(f"{operator.name} has followed these rows, and they are still due: {left}")

    def _wait_until_healthy(self, person: Person, report: Report) -> Report:
        """After a restart at a later date, the nodes need a moment for their renewals and their backup."""

        def look_again() -> list[str]:
            nonlocal report
            report = person.run_doctor()
            return self._list_complaints(report)

        if self._list_complaints(report):
            wait_for_value(f"`doctor --strict` of {person.name} in {self._site.name}", look_again, [])
        return report

    def _list_complaints(self, report: Report) -> list[str]:
        problems = [it for it in report.problems if not self._is_excused(it)]
        renewal_ms = (self._site.clock.now() + NODE_DAYS_LEFT_MIN * DAY_SECS) * 1000
        return [
            *(f"{it['code']} {it['subject']}: {it['message']}; {it['next_step']}" for it in problems),
            *(it["title"] for it in report.rows if it["kind"] == "node-renewal" and it["end_ms"] < renewal_ms),
            *([] if report.is_ok or report.problems else ["a failure without a problem"]),
        ]

    def _is_excused(self, problem: Json) -> bool:
        """Whether a warning is about somebody on leave, or about the next issuing CA."""
        away = [person for person in self._staff.people.values() if person.is_away]
        teams = {person.account for person in away} - {FIRST_ACCOUNT}
        match problem["code"]:
            case "certificates-expiring" if problem["subject"] == "accounts":
                return bool(teams)
            # Who cannot list certificates gets the leader's count, which is up to a minute old.
            case "certificates-expiring" if not problem["subject"]:
                return self._has_late_renewal
            case "certificates-expiring":
                return any(person.name == problem["subject"] for person in away)
            case "account-people-expiry" | "account-locked-out":
                return problem["subject"] in teams
            case code:
                return bool(code == "issuing-ca-ending" and self._expects_ca_notice)


def _read_notice(person: Person, report: Report) -> str:
    """What tells a person to renew their own certificate, or an empty text."""
    for row in report.due_rows:
        if row["is_own"]:
            return str(row["next_step"])
    return person.read_reminder() if person.has_terminal else ""


def _identify(row: Json) -> tuple[str, str]:
    return row["kind"], row["subject"]
