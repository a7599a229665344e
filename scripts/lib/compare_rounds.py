"""Keeps the finished rounds of scripts/compare, so that an interrupted run can resume."""

import hashlib
import json
import re
from pathlib import Path

from lib.compare_aims import Round


class SavedRounds:
    def __init__(self, folder: Path, programs: list[Path], settings: list[int]) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._file = folder / "unfinished.json"
        digests = [hashlib.sha256(program.read_bytes()).hexdigest() for program in programs]
        processors = re.findall(r"^(?:model name|flags).*", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
        # What the rounds of one result must have in common.
        self._conditions = [*digests, *processors, *settings]

    def load(self) -> list[Round]:
        saved = json.loads(self._file.read_text()) if self._file.exists() else {}
        return list(saved["rounds"]) if saved.get("conditions") == self._conditions else []

    def save(self, rounds: list[Round]) -> None:
        new = self._file.with_suffix(".new")
        new.write_text(json.dumps({"conditions": self._conditions, "rounds": rounds}))
        new.replace(self._file)

    def remove(self) -> None:
        self._file.unlink()
