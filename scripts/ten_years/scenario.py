"""Moves from one working day to the next, and does the changes that the years bring."""

import random
import re
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from lib.harness.waiting import HarnessError, wait_for
from ten_years import founding
from ten_years.absences import Absences
from ten_years.chores import Chores
from ten_years.partner import Partner
from ten_years.people import Report
from ten_years.remedies import find_command
from ten_years.repairs import Repairs
from ten_years.service import SCRAPER, Application, read_validity, scrape
from ten_years.site import DAY_SECS, SHARES, Machine, Site, clock_of, type_command
from ten_years.tally import Tally

YEARS = 10
YEAR_DAYS = 365.25
# The years with a new disk, a new machine, a changed setting, a new link and a restore, and the linked domain of each.
PARTNERS = {2: "us", 6: "ap", 10: "sa"}
# The issuing CA lasts 4018 days, so its notice of one year begins with the eleventh.
CA_NOTICE_DAY = 4018 - 365
# People act on a row this late. The nodes, too, run only on working days.
LAST_MOMENT_DAYS = 3
# Shorter than the lifetime of a node's certificate.
STEP_DAYS_MAX = 87


class Scenario:
    def __init__(self, stack: ExitStack, binary: Path, folder: Path, seed: int, tally: Tally) -> None:
        self._began = time.monotonic()
        self._stack = stack
        self._tally = tally
        self._random = random.Random(seed)
        self._site = Site(stack, binary, folder / "eu", founding.FIELDS, tally.sittings)
        self._site.clock = clock_of(0)
        self._staff = founding.found(self._site)
        self._application = Application(stack, self._site)
        self._chores = Chores(self._site, self._staff, tally)
        self._repairs = Repairs(self._site, self._staff)
        self._absences = Absences(self._staff, seed)
        self._partner: Partner | None = None
        self._day = 0
        # One change a working day, each from the start of its year on.
        self._changes: list[tuple[int, Callable[[int], str]]] = [
            (year, change) for year in PARTNERS for change in (self._repair, self._link, self._restore)
        ]

    def run(self, years: int) -> None:
        end_day = int(years * YEAR_DAYS)
        # The tenth year ends on the day before the issuing CA's notice.
        last_day = CA_NOTICE_DAY if years == YEARS else end_day
        while True:
            try:
                reports = self._work()
            except HarnessError as error:
                raise HarnessError(f"day {self._day}: {error}") from None
            if self._day == last_day:
                break
            fixed_days = {*self._absences.fixed_days, end_day, last_day}
            self._day = min(self._choose_next_day(reports), *(day for day in fixed_days if day > self._day))
        if missed := [year for year, _ in self._changes if year <= years]:
            raise HarnessError(f"the year {missed[0]} has ended before its changes")
        self._staff.people["carol"].client.call("audit verify")

    def _work(self) -> list[Report]:
        """One working day. Returns what people have seen at its end."""
        notes = self._absences.begin_day(self._day)
        self._restart()
        self._chores.begin_day(expects_ca_notice=self._day >= CA_NOTICE_DAY)
        reports = self._do_chores()
        if self._changes and self._day > (self._changes[0][0] - 1) * YEAR_DAYS:
            year, change = self._changes.pop(0)
            notes.append(change(year))
            self._restart_agent()
            reports = self._do_chores()
        self._absences.check(reports)
        self._check_ca_notice(reports[self._staff.operator.name])
        self._application.work(f"the record of day {self._day}")
        self._application.wait_for_renewal()
        scrape(self._site)
        notes += self._absences.end_day(self._day)
        place = f"year {int(self._day / YEAR_DAYS) + 1:2}, day {self._day:4}"
        print(f"{time.monotonic() - self._began:4.0f} s  {place}  {'; '.join(notes)}".rstrip())
        return list(reports.values())

    def _restart(self) -> None:
        clock = clock_of(self._day)
        self._application.stop_agent()
        sites = [self._site, *([self._partner.site] if self._partner else [])]
        # Linked domains never see each other at different dates.
        for site in sites:
            site.stop(*site.machines)
        for site in sites:
            site.restart_at(clock)
        # An operator who is locked out would make this look like an outage.
        self._site.wait_until_open(self._site.client(f"pki/{SCRAPER}"))
        if self._partner:
            self._partner.site.wait_until_open(self._partner.site.client())
        self._application.start_agent()

    def _restart_agent(self) -> None:
        """Gives the agent the present endpoints and domain id."""
        self._application.stop_agent()
        self._application.start_agent()

    def _do_chores(self) -> dict[str, Report]:
        reports = self._chores.run()
        if self._partner:
            reports |= {f"partner {name}": report for name, report in self._partner.chores.run().items()}
        return reports

    def _choose_next_day(self, reports: list[Report]) -> int:
        """The last moment for the first row that anybody sees."""
        now = self._site.clock.now()
        ends = [row["end_ms"] for report in reports for row in report.rows if row["end_ms"]]
        waits = (round((end_ms / 1000 - now) / DAY_SECS) - LAST_MOMENT_DAYS for end_ms in ends)
        return self._day + min([STEP_DAYS_MAX, *(days for days in waits if days > 0)])

    def _check_ca_notice(self, report: Report) -> None:
        row = report.find("issuing-ca", "")
        if not row or row["is_due"] != (self._day >= CA_NOTICE_DAY):
            raise HarnessError(f"the issuing CA's row must be due from day {CA_NOTICE_DAY} on, but is {row}")
        if row["is_due"]:
            advice = type_command(self._staff.operator.client, find_command(row["next_step"], "certificate ca request"))
            if "--node-lifetime 90d" not in find_command(advice, "certificate ca enable"):
                raise HarnessError(f"the commands for the next issuing CA lack the present terms: {advice}")
            metric = re.compile(r"^conclave_calendar_due_rows\S* [1-9]", re.MULTILINE)
            wait_for("the metric to count the issuing CA's row", lambda: metric.search(scrape(self._site)))

    def _repair(self, _year: int) -> str:
        site = self._site

        def has_expired(machine: Machine) -> bool:
            return read_validity(site.client(), f"{machine.folder.name}/{machine.name}.pem")[1] < site.clock.now()

        # The oldest machine is about to leave.
        machine = self._random.choice([it for it in site.machines[1:] if has_expired(it)])
        self._repairs.replace_disk(machine)
        self._repairs.replace_machine()
        return f"a new disk for {machine.name}; the new machine {site.machines[-1].name}"

    def _link(self, year: int) -> str:
        self._repairs.change_setting()
        self._partner = Partner(self._stack, PARTNERS[year], self._site, self._staff)
        self._partner.link()
        return f"a changed setting; a link to {PARTNERS[year]}"

    def _restore(self, _year: int) -> str:
        assert self._partner, "the link comes before the restore"
        self._repairs.restore()
        self._tally.proofs += SHARES
        self._partner.link_after_restore()
        self._partner.part()
        self._partner = None
        return "a restore on new machines"
