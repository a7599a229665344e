"""The reasons for which the reader refuses an input."""

from collections.abc import Iterator
from contextlib import contextmanager


class ReaderError(Exception):
    """An input is damaged, too large, or does not belong to the other inputs."""


class UnsupportedError(ReaderError):
    """An input may be valid, but needs a part of the formats that this example leaves out."""

    def __init__(self, feature: str) -> None:
        super().__init__(f"this example does not support {feature}")


def require(condition: bool, message: str) -> None:
    if not condition:
        raise ReaderError(message)


@contextmanager
def located(place: object) -> Iterator[None]:
    """Puts the name of a file or a line in front of any error from the block."""
    try:
        yield
    except ReaderError as error:
        error.args = (f"{place}: {error}",)
        raise
