"""The SoftHSM token of `conclave dev --key-store`."""

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from integrations.harness.processes import run

from lib.harness.tools import softhsm_module

FOLDER = Path("demo/key-store")
PIN_FILE = FOLDER / "pin"
TOKEN = "key-store"


def store_section(name: str) -> str:
    """The configuration of a further store on the same token."""
    return f'[key_stores.{name}]\nmodule = "{softhsm_module()}"\ntoken_label = "{TOKEN}"\n'


def create_object(label: str, flags: str = "") -> None:
    """Creates a secret, or with `--spec` a pair."""
    token = f"--module {softhsm_module()} --token-label {TOKEN} --pin-file {PIN_FILE}"
    run(f"conclave hsm create-key {token} --label {label} {flags}")


@contextmanager
def hanging_token() -> Iterator[None]:
    """Holds a lock that SoftHSM waits for in each use of an object, and when a process loads it."""
    (generation,) = FOLDER.glob("tokens/*/generation")
    with generation.open("r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        yield
