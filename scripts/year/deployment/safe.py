"""The place of the operator shares and of the CA's key between two disasters."""

from collections.abc import Iterator
from pathlib import Path

from lib.harness.waiting import HarnessError

CA_KEY = Path("pki/ca.key")


class Safe:
    """Moves the files away, so that a step which needs them fails. A new safe is open."""

    def __init__(self, folder: Path) -> None:
        self.is_open = True
        self._folder = folder
        self._inside = folder / "safe"

    def close(self) -> None:
        if self.is_open:
            _move_secrets(self._folder, self._inside)
        self.is_open = False

    def open(self) -> None:
        if not self.is_open:
            _move_secrets(self._inside, self._folder)
        self.is_open = True

    def refuse_if_closed(self, upkeep: str) -> None:
        """For work that needs no secret, but that an unattended cluster must not need either."""
        if not self.is_open:
            raise HarnessError(f"between two disasters, nobody may {upkeep}")


def _move_secrets(source: Path, target: Path) -> None:
    (target / CA_KEY).parent.mkdir(parents=True, exist_ok=True)
    for secret in list(_list_secrets(source)):
        (source / secret).rename(target / secret)


def _list_secrets(folder: Path) -> Iterator[Path]:
    yield CA_KEY
    yield from (shares.relative_to(folder) for shares in folder.glob("shares-*"))
