"""Prepares the programs and certificates of scripts/compare."""

import subprocess
import sys
import tarfile
from pathlib import Path


def unpack_binary(package: Path, work: Path) -> Path:
    if not tarfile.is_tarfile(package):
        return package
    with tarfile.open(package) as archive:
        member = next((it for it in archive if it.isfile() and Path(it.name).name == "conclave"), None)
        content = archive.extractfile(member) if member else None
        if content is None:
            sys.exit(f"{package} contains no program conclave")
        binary = work / "package-binary"
        binary.write_bytes(content.read())
    binary.chmod(0o755)
    return binary


def find_paths(load: Path) -> list[str]:
    """The paths to Conclave besides gRPC. The client program of an earlier release has none."""
    usage = subprocess.run([load, "--help"], capture_output=True, text=True, check=True).stdout
    return [path for path in ["aws", "agent"] if f"conclave-{path}" in usage]


def make_certificates(conclave: Path, directory: Path) -> Path:
    """Creates a CA, three node certificates and a client certificate for OpenBao and etcd."""

    def pki(*words: str) -> None:
        subprocess.run([conclave, "pki", *words, "--dir", directory], check=True, capture_output=True)

    pki("init", "--cluster", "compare")
    for name in ["n1", "n2", "n3"]:
        pki("issue", "node", name, "--host", "127.0.0.1", "--host", "localhost")
    pki("issue", "client", "client")
    return directory
