"""After a restore from a directory, unchanged clients work, and removed rights stay removed."""

from pathlib import Path

from integrations.tests.support.last_state import Team, check_last_state


def main():
    check_last_state(Team(Path("backups").resolve()))
