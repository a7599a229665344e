"""Judges a history file."""

import argparse
import sys
from pathlib import Path

from year.history import parse_events
from year.judge.promises import BrokenPromiseError, judge_history

parser = argparse.ArgumentParser(prog="scripts/year/run judge")
parser.add_argument("history", type=Path)
events = parse_events(parser.parse_args().history.read_text().splitlines())
try:
    judge_history(events)
except BrokenPromiseError as error:
    sys.exit(f"Invalid({error})")
print(f"{len(events)} events: Valid")
