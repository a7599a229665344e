"""Keys and an agent for the lanes of the PKCS#11 library."""

import os
from pathlib import Path

from integrations import debian_root
from integrations.harness.cluster import audit, conclave, start_agent
from integrations.harness.processes import REPOSITORY, Server, Variables, run
from integrations.tests.support.pkcs11_library import LIBRARY

# The library's default.
SOCKET = "/run/conclave-agent/pkcs11.sock"
INSTALLED_LIBRARY = f"/usr/lib/conclave/{LIBRARY}"
# The spec and the usage of each alias.
KEYS = {
    "rsa": ("RSA_2048", "SIGN_VERIFY"),
    "p256": ("ECC_NIST_P256", "SIGN_VERIFY"),
    "p384": ("ECC_NIST_P384", "SIGN_VERIFY"),
    "p521": ("ECC_NIST_P521", "SIGN_VERIFY"),
    "k256": ("ECC_SECG_P256K1", "SIGN_VERIFY"),
    "ed25519": ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY"),
    "oaep": ("RSA_2048", "ENCRYPT_DECRYPT"),
    "ecdh256": ("ECC_NIST_P256", "KEY_AGREEMENT"),
    "ecdh384": ("ECC_NIST_P384", "KEY_AGREEMENT"),
    "ecdh521": ("ECC_NIST_P521", "KEY_AGREEMENT"),
}


def library_path() -> str:
    return str(Path("bin", LIBRARY).resolve())


def create_keys(*aliases: str, env: Variables | None = None) -> dict[str, str]:
    """Returns the ARN of each key."""
    arns = {}
    for alias in aliases:
        spec, usage = KEYS[alias]
        arns[alias] = conclave(f"key create --alias {alias} --spec {spec} --usage {usage}", env)["arn"]
    return arns


def serve(*keys: str, flags: str = "", env: Variables | None = None) -> Server:
    """Starts an agent. Each key has the form KEY[@TOKEN][=CHAIN]."""
    Path(SOCKET).parent.mkdir(exist_ok=True)
    options = " ".join(f"--pkcs11-key {key}" for key in keys)
    return start_agent(f"--pkcs11-socket {SOCKET} {options} {flags}", SOCKET, env)


def count_entries(action: str) -> int:
    """The number of successful operations so far."""
    return len(audit(f"--action {action} --outcome success --limit 100000"))


def register_with_p11_kit() -> None:
    """Makes the packages' module file the only one in the lane's mount namespace."""
    modules = Path("/usr/share/p11-kit/modules")
    for folder in filter(Path.is_dir, (modules, Path("/etc/pkcs11"))):
        run(f"mount -t tmpfs -o mode=755 tmpfs {folder}")
    text = (REPOSITORY / "scripts/packaging/files/conclave.module").read_text()
    assert os.path.ismount(modules) and INSTALLED_LIBRARY in text
    (modules / "conclave.module").write_text(text.replace(INSTALLED_LIBRARY, library_path()))


def enter_debian_13() -> None:
    """Continues the lane on Debian 13, with the files of Conclave's package."""
    packaged = REPOSITORY / "scripts/packaging/files"
    files = {
        "/usr/bin/conclave": Path("bin/conclave").resolve(),
        INSTALLED_LIBRARY: Path(library_path()),
        "/usr/share/p11-kit/modules/conclave.module": packaged / "conclave.module",
        "/usr/lib/systemd/system/conclave-agent.service": packaged / "conclave-agent.service",
    }
    debian_root.enter(files)


def engine_key(label: str, token: str = "") -> str:
    """The options with which OpenSSL's commands name a token's key."""
    return f"-engine pkcs11 -keyform engine -key 'pkcs11:token={token or label};object={label}'"


def self_sign(label: str, options: str = "") -> None:
    """Writes LABEL.pem."""
    run(f"openssl req -x509 -new {engine_key(label)} -subj /CN={label} -days 1 -out {label}.pem {options}")
