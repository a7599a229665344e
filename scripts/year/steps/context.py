"""What the steps share."""

import itertools
from contextlib import ExitStack
from pathlib import Path
from random import Random

from year.clients.catalog import create_clients
from year.clients.load import Load
from year.clients.rights import Rights
from year.deployment.setup import PIN_TAG, PINNED_REGIONS, Deployment, create_key
from year.history import History, Mark, Phase, Pin


class Context:
    """A running deployment under load."""

    def __init__(self, stack: ExitStack, deployment: Deployment, history: History, seed: int, library: Path) -> None:
        self.deployment = deployment
        self.eu = deployment.eu
        self.us = deployment.us
        self.history = history
        # Each step gets a new one.
        self.random = Random(seed)
        self.is_link_cut = False
        self._files = itertools.count(1)
        # Multi-region keys that only the residency rule keeps at home. The client `grpc` uses the last one.
        self.pinned_keys: list[str] = []
        history.add(Pin(deployment.keys["invoices"], PINNED_REGIONS))
        self.create_pinned_key()
        self.rights = Rights(deployment, history, seed)
        # The offline root's certificates last all year, so only the revocation can be the cause of a refusal.
        for kind in ("certificate", "principal"):
            self.rights.revoke(self.rights.give(kind))
        clients = create_clients(deployment, library, lambda: self.pinned_keys[-1])
        self.load = Load(history, seed, clients, self.rights.probe_any)
        self.load.encrypt_with_all()
        self.load.start()
        stack.callback(self.load.stop)

    def note(self, text: str, phase: Phase = Phase.STEP) -> None:
        """Goes to the output, below the name of the step, and to the history."""
        print(f"{'':9}{text}")
        self.history.add(Mark(phase, text))

    def create_pinned_key(self) -> None:
        key = create_key(self.eu.admin, f"--multi-region --tag {PIN_TAG}")
        self.history.add(Pin(key, PINNED_REGIONS))
        self.pinned_keys.append(key)

    def new_file_name(self, stem: str, suffix: str = "") -> str:
        return f"{stem}-{next(self._files)}{suffix}"

    def export_log(self, stem: str) -> str:
        """Exports all entries that the nodes of `eu` keep, and returns the file."""
        file = self.new_file_name(stem, ".jsonl")
        self.eu.admin.call(f"audit export --out {file}")
        return file
