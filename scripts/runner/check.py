"""A row of the table, and the selection of rows by name."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from runner.subjects import NONE


class UsageError(Exception):
    """The run cannot start. The message says why."""


@dataclass(frozen=True)
class Check:
    name: str
    # Text for bash, which may call the functions of commands.sh. $check_folder is the directory of the result.
    command: str
    about: str = ""
    # Earlier rows that must pass first. Selecting a row selects them too.
    needs: tuple[str, ...] = ()
    needs_root: bool = False
    # Whether the result counts only for the binary under test. Every result counts only for its sources.
    uses_binary: bool = True
    # Whether the row builds that binary. Its result then names the binary that it leaves behind.
    builds_binary: bool = False
    # Whether a failure ends the run.
    is_required: bool = False
    # Whether the row runs in every run, even if it has passed.
    is_repeated: bool = False
    # A pattern for the parts that the check may leave out and still pass.
    allowed_skips: str = ".*"
    # The value of `$seed` in the command. The program that selects the row chooses it.
    seed: str = NONE
    # A row without a track has the machine alone. Neighbouring rows with different tracks run side by side.
    track: str = ""


def select(checks: Sequence[Check], names: Sequence[str]) -> list[Check]:
    """The rows with these names, and the rows below them: `soak` includes `soak/links`. No name selects all rows."""

    def has_name(check: Check, name: str) -> bool:
        return f"{check.name}/".startswith(f"{name}/")

    for name in names:
        if not any(has_name(check, name) for check in checks):
            raise UsageError(f"There is no check {name}; --list shows the names.")
    return [check for check in checks if not names or any(has_name(check, name) for name in names)]


def with_prerequisites(selected: Sequence[Check], checks: Sequence[Check]) -> list[Check]:
    """The selected rows and all that they need, in the order of `checks`."""
    names = {check.name for check in selected}
    for check in reversed(checks):
        if check.name in names:
            names.update(check.needs)
    return [check for check in checks if check.name in names]


def with_seed(checks: Sequence[Check], seed: int) -> list[Check]:
    return [replace(check, seed=str(seed)) if "$seed" in check.command else check for check in checks]
