"""The people of a site, and what `doctor` and their terminals show them."""

import os
import pty
import re
from contextlib import suppress
from dataclasses import dataclass

from year.deployment.commands import read_verdict

from lib.harness import processes
from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError
from ten_years.site import Site

FIRST_ACCOUNT = ""


@dataclass(frozen=True)
class Report:
    """The output of `doctor --strict`."""

    is_ok: bool
    problems: list[Json]
    rows: list[Json]

    @property
    def due_rows(self) -> list[Json]:
        return [row for row in self.rows if row["is_due"]]

    def find(self, kind: str, subject: str) -> Json:
        """The row that ends last, or None."""
        return next((row for row in reversed(self.rows) if (row["kind"], row["subject"]) == (kind, subject)), None)


@dataclass
class Person:
    site: Site
    name: str
    # The files are STEM.pem and STEM.key, in the folder of the site.
    stem: str
    is_operator: bool = False
    # Somebody without a terminal gets no reminder halfway, and so cannot take a long leave.
    has_terminal: bool = True
    is_away: bool = False
    # Whether the scenario has taken the person's certificate, by a very long leave or a lost laptop.
    needs_help: bool = False

    @property
    def client(self) -> Client:
        return self.site.client(self.stem)

    @property
    def account(self) -> str:
        return self.name.rpartition(".")[0]

    @property
    def laptop(self) -> str:
        return self.stem.rpartition("/")[0]

    @property
    def can_work(self) -> bool:
        return not self.is_away and not self.needs_help

    def run_doctor(self) -> Report:
        try:
            output = read_verdict(self.client, "doctor --strict")
        except HarnessError as error:
            raise HarnessError(f"{self.name} has followed the calendar, but is locked out: {error}") from None
        return Report(output["ok"], output["problems"], output["calendar"]["rows"])

    def read_reminder(self) -> str:
        """The warning that an everyday command prints on a terminal, or an empty text."""
        client = self.client
        reader, writer = pty.openpty()
        output = b""
        with (
            open(reader, "rb", buffering=0),
            open(writer, "wb") as terminal,
            processes.start([client.binary, "status"], client.cwd, client.env | client.clock.env, terminal),
        ):
            terminal.close()
            # Linux reports the end of a terminal's output as an error.
            with suppress(OSError):
                while chunk := os.read(reader, 4096):
                    output += chunk
        found = re.search(r"^warning: (your client certificate .*)", output.decode(), re.MULTILINE)
        return found[1] if found else ""


class Staff:
    """Everybody who has a certificate of one site."""

    def __init__(self, *people: Person) -> None:
        self.people = {person.name: person for person in people}

    def of_account(self, account: str) -> list[Person]:
        return [person for person in self.people.values() if person.account == account]

    def list_working(self) -> list[Person]:
        return [person for person in self.people.values() if person.can_work]

    def list_accounts(self) -> list[str]:
        """The first account comes first."""
        return sorted({person.account for person in self.people.values()})

    def find_operator(self, account: str) -> Person | None:
        return next((it for it in self.of_account(account) if it.is_operator and it.can_work), None)

    @property
    def operator(self) -> Person:
        """Who runs the cluster today."""
        operator = self.find_operator(FIRST_ACCOUNT)
        assert operator, "the scenario never sends all operators of the first account away"
        return operator
