"""Creates the domain `eu` with `conclave cluster up`, on the machines of the guides, and saves their disks.

    founding.py FOLDER

Those machines have the package, ssh and systemd, but neither small disks nor file servers that can hang. So the
scenario continues with their files on its own hosts, which have the same addresses. scripts/year/run calls this script.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

from lib.harness import hsm
from lib.harness.cluster import CLUSTER, FIXED_API_PORT, FIXED_PEER_PORT
from lib.harness.tools import ROOT
from year.clients.web import FIRST_ACCOUNT
from year.deployment import domain, setup

# scripts/docs/machines.py has no types, so the type checker must not follow this import.
guides = import_module("machines")

TIMEOUT_SECS = 900
PREPARE_MACHINE = f"""
dpkg --install conclave.deb
usermod --append --groups softhsm conclave
install -m 600 -o conclave /dev/null /etc/conclave/pin
printf {hsm.PIN} > /etc/conclave/pin
runuser -u conclave -- softhsm2-util --init-token --free --label {hsm.LABEL} --pin {hsm.PIN} --so-pin {hsm.PIN}
"""
DESCRIPTION = f"""
cluster = "{CLUSTER}"
domain_name = "eu"
account = "{FIRST_ACCOUNT}"
shares = "{domain.SHARES_NEEDED}-of-{domain.SHARES}"
operator = "{domain.OPERATOR}"
clients = {{ {domain.ADMIN} = {json.dumps(domain.ADMIN_ROLES)} }}
regions = {json.dumps(list(dict.fromkeys(setup.EU_NODES.values())))}
survive = "standby"
home = "{setup.EU_NODES[setup.HOME_NODES[0]]}"
ports = {{ api = {FIXED_API_PORT}, peer = {FIXED_PEER_PORT} }}
backup = {{ to = "/srv/shared/backups" }}
audit = {{ archive_to = "/srv/shared/audit", local_gib = 0.01 }}
accounts.{setup.SHOP} = {{ id = "{setup.SHOP_ID}", operators = {json.dumps(setup.SHOP_PEOPLE)} }}

[seal]
type = "pkcs11"
pkcs11 = {{ module = "/usr/lib/softhsm/libsofthsm2.so", token_label = "{hsm.LABEL}", pin_file = "pin" }}

# Half of a lifetime must outlast the longest step.
[issuing_ca]
client_lifetime = "15m"
node_lifetime = "10m"
enrolment = "two-person"
people = {json.dumps(domain.PEOPLE)}
tokens = ["first-operators"]
"""
NODE = """
[[nodes]]
name = "{name}"
address = "{address}"
ssh = "{name}.example.test"
zone = "{name}"
region = "{region}"
"""


def main(machines: Any) -> None:
    packages = Path(os.environ.get("CONCLAVE_PACKAGES") or machines.folder / "packages")
    if not packages.exists():
        guides.shell('"$root/scripts/package" --binary "$CONCLAVE_BIN" --out "$out" deb', root=ROOT, out=packages)
    machines.create("")
    machines.share(packages.resolve(), "/opt/packages")
    nodes = (NODE.format(name=name, address=guides.ADDRESSES[name], region=it) for name, it in setup.EU_NODES.items())
    (machines.home(guides.OPERATOR) / "cluster.toml").write_text(DESCRIPTION + "".join(nodes))

    names = " ".join(setup.EU_NODES)
    script = f"""
        sudo dpkg --install /opt/packages/conclave_*.deb
        for node in {names}; do
          ssh $node.example.test 'cat > conclave.deb' < /opt/packages/conclave_*.deb
          ssh $node.example.test sudo bash -es <<< {shlex.quote(PREPARE_MACHINE)}
        done
        conclave cluster up --yes
        for node in {names}; do ssh $node.example.test sudo systemctl stop conclave; done
    """
    command = machines.login_command({}, "-ec", script)
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=TIMEOUT_SECS, check=False)
    if done.returncode != 0:
        sys.exit(f"`conclave cluster up` has not created the domain:\n{done.stdout}{done.stderr}")
    save_disks(machines, Path(sys.argv[1]))


def save_disks(machines: Any, out: Path) -> None:
    """Arranges the files as `Domain.adopt` expects them."""
    for name in ("pki", "safe"):
        shutil.copytree(machines.home(guides.OPERATOR) / name, out / name)
    for name in ("backups", "audit"):
        shutil.copytree(machines.root(setup.STANDBY) / "srv/shared" / name, out / name)
    for name in setup.EU_NODES:
        root = machines.root(name)
        shutil.copytree(root / "var/lib/conclave", out / name / "data")
        shutil.copytree(root / "var/lib/softhsm/tokens", out / name / "hsm/tokens")
        shutil.copy(root / "etc/conclave/pin", out / name / "hsm")
        for suffix in ("pem", "key"):
            shutil.copy(root / f"etc/conclave/{name}.{suffix}", out / name)


guides.run_isolated(main)
