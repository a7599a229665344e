"""The guide to encrypted volumes, with Debian 13's systemd. It opens key slots, and so needs no device mapper."""

import re
import shutil
import tempfile
from pathlib import Path

from integrations.debian_root import DEBIAN_13
from integrations.harness.cluster import Cluster
from integrations.harness.guide import Guide
from integrations.harness.processes import REPOSITORY, attempt, ok, refused, run, wait_for
from integrations.tests.support.pkcs11 import count_entries, create_keys, enter_debian_13, serve
from integrations.tests.support.pkcs11_library import LIBRARY

NEEDS = [LIBRARY, DEBIAN_13]
PAGE = "docs/integrations/luks.md"
OPEN = "cryptsetup open --test-passphrase data.img"
OPEN_BY_TOKEN = f"{OPEN} --token-only"
GUIDE_AGENT = {"CONCLAVE_PKCS11_SOCKET": "pkcs11.sock"}


def main() -> None:
    enter_debian_13()
    Cluster("--nodes 1")
    with Guide(PAGE) as guide:
        # The default takes seconds and a gigabyte for each use of the password.
        guide.replace("luksFormat", "luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000")
        guide.follow("Create the key", "Enrol the volume")
        shutil.copy("data.img", "enrolled.img")
        assert count_entries("DeriveSharedSecret") == 0
        guide.follow("Try both keys, then wipe the password")
        assert count_entries("DeriveSharedSecret") == 1
        refused(f"{OPEN} --disable-external-tokens --key-file password", "No key available")
        assert "Key slot 2 unlocked" in run(f"{OPEN_BY_TOKEN} --verbose", GUIDE_AGENT)
        ok("the key slot opens through Conclave, with one audit entry, and the password is gone")
        guide.follow("Unlock at boot", "Lock a machine out")

    assert attempt(OPEN_BY_TOKEN, GUIDE_AGENT).returncode != 0
    wait_for("the agent's reason", lambda: "cannot use db1-disk: DisabledException" in Path("agent.log").read_text())
    run(f"{OPEN} --disable-external-tokens", stdin=Path("recovery-key").read_text())
    run("conclave key enable db1-disk")
    run(OPEN_BY_TOKEN, GUIDE_AGENT)
    ok("while the key is disabled, only the recovery key opens the volume")

    enrol_other_keys()
    check_boot_order()


def enrol_other_keys() -> None:
    unlocks = {"ecdh384": True, "ecdh521": True, "oaep": False, "rsa": False, "p256": False}
    create_keys(*unlocks)
    serve(*(f"{label}@disks" for label in unlocks))
    [trial_and_wipe] = re.findall(r"```sh\n([^`]*--wipe-slot[^`]*)", (REPOSITORY / PAGE).read_text())
    for label, does_unlock in unlocks.items():
        shutil.copy("enrolled.img", "data.img")
        uri = f"pkcs11:token=disks;object={label}"
        run(f"systemd-cryptenroll data.img --unlock-key-file=password --wipe-slot=pkcs11 --pkcs11-token-uri={uri}")
        assert (attempt("bash", stdin=trial_and_wipe).returncode == 0) == does_unlock, label
        assert ("password" not in run("systemd-cryptenroll data.img")) == does_unlock, label
    ok("P-384 and P-521 unlock too; RSA and ECDSA keys only enrol, and the guide's trial then keeps the password")


def check_boot_order() -> None:
    assert (problems := verify_boot()) == "", problems
    table = Path("/etc/crypttab")
    table.write_text(table.read_text().replace(",_netdev,nofail", ""))
    assert "ordering cycle" in verify_boot()
    ok("the volume can wait for the agent at boot, but not without the guide's options")


def verify_boot() -> str:
    """Returns systemd's complaints about a boot with the present crypttab."""
    units = tempfile.mkdtemp()
    run(f"/usr/lib/systemd/system-generators/systemd-cryptsetup-generator {units}")
    verify = "systemd-analyze verify --man=no multi-user.target systemd-cryptsetup@data.service"
    return attempt(verify, {"SYSTEMD_UNIT_PATH": f"{units}:"}).stderr
