"""Usage: python3 -P scripts/runner test|soak|release ARGUMENT..., from the root of the repository."""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))
from runner import programs
from runner.check import UsageError

# The scripts set this variable, so that Python leaves the locale of the checks alone.
os.environ.pop("PYTHONCOERCECLOCALE", None)
name, *arguments = sys.argv[1:]
try:
    sys.exit({"test": programs.test, "soak": programs.soak, "release": programs.release}[name](arguments))
except UsageError as error:
    print(f"{error} See `scripts/{name} --help`.", file=sys.stderr)
    sys.exit(2)
