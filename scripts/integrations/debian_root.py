"""The programs of a newer Debian than the machine's: a root file system from debootstrap, and a lane's way into it."""

import hashlib
import os
import platform
import shutil
import subprocess
import sysconfig
from pathlib import Path

from integrations.harness.processes import REPOSITORY

# The name in NEEDS.
DEBIAN_13 = "debian-13"
SUITE = "trixie"
PACKAGES = (
    "cryptsetup-bin curl jq knot knot-dnssecutils libengine-pkcs11-openssl nginx openssh-client openssl p11-kit "
    "pkcs11-provider systemd systemd-cryptsetup"
)
# Another list of packages gets another folder.
VERSION = f"{SUITE}-{hashlib.sha256(PACKAGES.encode()).hexdigest()[:8]}"


def find_mirror() -> str | None:
    """The repository from which apt takes this machine's own release, if that is Debian."""
    release = platform.freedesktop_os_release()
    if release["ID"] != "debian":
        return None
    query = ["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)", "Component: main"]
    mirrors = subprocess.check_output([*query, f"Release: {release['VERSION_CODENAME']}"], text=True).split()
    return mirrors[0] if mirrors else None


def create(root: Path, mirror: str) -> None:
    """Its own namespaces keep debootstrap from leaving a mount or a process behind."""
    root.parent.mkdir(parents=True)
    unshare = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    options = ["--variant=minbase", "--force-check-gpg", f"--include={PACKAGES.replace(' ', ',')}"]
    command = [*unshare, "debootstrap", *options, SUITE, str(root), mirror]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        print(*result.stdout.splitlines()[-10:], sep="\n")
    result.check_returncode()
    shutil.rmtree(root / "var/cache/apt/archives")


def enter(files: dict[str, Path]) -> None:
    """Makes Debian 13 the root of the lane, with `files` at the given paths.

    All changes outside the lane's folder go to memory, and the mounts end with the lane's namespace.
    """
    assert os.getpid() == 1, "only a lane has its own mount namespace"
    folder = Path.cwd()
    root, changes, work = (Path("/run", DEBIAN_13, name) for name in ("root", "changes", "work"))
    for directory in (root, changes, work):
        directory.mkdir(parents=True)
    layers = f"lowerdir={Path('bin', DEBIAN_13).resolve()},upperdir={changes},workdir={work}"
    subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", root], check=True)
    # Python imports some modules only on their first use.
    for shared in (str(REPOSITORY), sysconfig.get_path("stdlib")):
        _bind(Path(shared), root, shared, "bind,ro")
    for shared in ("/dev", "/proc", str(folder)):
        _bind(Path(shared), root, shared, "rbind")
    programs = {str(link.readlink()): link.resolve() for link in Path("bin").iterdir() if link.is_file()}
    for path, source in (programs | files).items():
        _bind(source, root, path, "bind,ro")
    os.chroot(root)
    os.chdir(folder)
    os.environ["PATH"] = f"{folder}/bin:/usr/sbin:/usr/bin"
    Path("/etc/hosts").write_text("127.0.0.1 localhost\n")


def _bind(source: Path, root: Path, path: str, options: str) -> None:
    target = root / path.lstrip("/")
    if source.is_dir():
        target.mkdir(parents=True, exist_ok=True)
    elif not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    subprocess.run(["mount", "-o", options, source, target], check=True)
