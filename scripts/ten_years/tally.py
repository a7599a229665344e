"""Counts what the years cost people, after the setup."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Tally:
    # Meetings of k share holders, by cause.
    sittings: Counter[str] = field(default_factory=Counter)
    proofs: int = 0
    # Due rows of the calendar whose remedy needs the CA's key.
    offline_ca_uses: int = 0
    # The commands with which people have followed the calendar, by their first two words.
    commands: Counter[str] = field(default_factory=Counter)

    def to_table(self) -> str:
        rows = [
            ("uses of the offline CA", self.offline_ca_uses),
            ("sittings of share holders", self.sittings.total()),
            *((f"- {cause}", count) for cause, count in self.sittings.most_common()),
            ("proofs of single shares", self.proofs),
            ("people's other commands from the calendar", self.commands.total()),
            *((f"- `{command}`", count) for command, count in self.commands.most_common()),
        ]
        width = max(len(name) for name, _ in rows)
        lines = [f"| {name:{width}} | {count:5} |" for name, count in rows]
        return "\n".join([f"| {'what':{width}} | count |", f"|{'-' * (width + 2)}|------:|", *lines])
