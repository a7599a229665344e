"""Small disks, and file servers that can hang. The mounts end with the scenario's namespace."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lib.harness import processes
from lib.harness.waiting import wait_for_value

# A year's audit log is larger than this.
DISK_MIB = 320
DISK_IMAGE = "disk.img"
# The suffix of a file server's own disk, which never hangs.
STORAGE = ".storage"


def mount_small_disk(mount_point: Path) -> None:
    """The image is beside `mount_point`."""
    mount_point.mkdir()
    with (mount_point.parent / DISK_IMAGE).open("wb") as image:
        image.truncate(DISK_MIB << 20)
    for line in (f"mkfs.ext4 -q -m 0 {DISK_IMAGE}", f"mount -o loop {DISK_IMAGE} {mount_point.name}"):
        processes.check_output(line.split(), mount_point.parent)


class FileServer:
    """bindfs in front of a directory. While it is paused, it blocks its callers as a hard NFS mount does."""

    def __init__(self, stack: ExitStack, mount_point: Path) -> None:
        self.mount_point = mount_point
        self.storage = mount_point.with_suffix(STORAGE)
        for folder in (mount_point, self.storage):
            folder.mkdir()
        log = mount_point.with_suffix(".log")
        with log.open("wb") as file:
            argv: list[str | Path] = ["bindfs", "-f", self.storage, mount_point]
            self._process = stack.enter_context(processes.start(argv, mount_point.parent, log=file))
        # Without its server, the mount point would fail every call.
        stack.callback(lambda: subprocess.run(["umount", "--lazy", mount_point], check=False))
        processes.wait_while_running("bindfs", self._process, log, mount_point.is_mount)

    @contextmanager
    def hanging(self) -> Iterator[None]:
        stat = Path(f"/proc/{self._process.pid}/stat")
        self._process.send_signal(signal.SIGSTOP)
        # FUSE lets not even SIGKILL end a call that the server has begun, so the server must always continue.
        try:
            wait_for_value(f"the server of {self.mount_point} to pause", lambda: ") T " in stat.read_text(), True)
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)
