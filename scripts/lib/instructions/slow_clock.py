"""Slows the clocks of nodes and clients, so that timers, time slices and idle work keep their ratio to the work."""

import struct
import time
from pathlib import Path

from lib.harness import processes

# About the slowdown by callgrind.
SLOWDOWN = 50
# All nodes must see the file before its time comes, or a monotonic clock would jump back.
NOTICE_NANOS = 500_000_000


class SlowClock:
    def __init__(self, folder: Path) -> None:
        """Builds the `library` for LD_PRELOAD. The clocks run at their usual speed until `begin`."""
        self.library = folder / "slow_clock.so"
        self._file = folder / "slow-clock"
        self._file.write_bytes(struct.pack("qq", 0, 0))
        defines = [f"-DSLOWDOWN={SLOWDOWN}", f'-DSLOW_CLOCK_FILE="{self._file}"']
        source = Path(__file__).with_suffix(".c")
        processes.check_output(["cc", "-O2", "-shared", "-fPIC", *defines, "-o", self.library, source], folder)

    def begin(self) -> None:
        with self._file.open("r+b") as file:
            file.write(struct.pack("qq", time.time_ns() + NOTICE_NANOS, time.monotonic_ns() + NOTICE_NANOS))
