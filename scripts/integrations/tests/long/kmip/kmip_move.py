"""Keys move from PyKMIP's server by the guide, and keep their identifiers through a restore."""

import json
import os
import shutil
import time
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import attempt, ok, refused, run
from integrations.tests.kmip.agent import AS_KMIP, PAGE, SETUP, add_library, get
from integrations.tests.kmip.pykmip_server import PYKMIP_PORT, start_pykmip_server

from lib.harness.waiting import wait_for

NEEDS = ["pykmip"]
IMPORT = f"conclave stored-key import kmip --from 127.0.0.1:{PYKMIP_PORT}"
CLIENT = "--from-cert old-client.pem --from-key old-client.key"
COMPARED = ("Unique Identifier", "Name", "Object Type", "State", "Cryptographic Length", "Cryptographic Usage Mask")


def main():
    library = add_library("pykmip")
    from integrations.tests.kmip.client import AES, Client
    from integrations.tests.kmip.differences import PATHS, STATES, create_key_pair

    backups = Path("backups").resolve()
    cluster = Cluster("--nodes 1", f'[backup]\nto = "{backups}"\n')
    guide = Guide(PAGE)
    guide.follow(*SETUP)
    shutil.copy("kmip-server.pem", "old-ca.pem")
    shutil.copy("kmip-client.pem", "old-client.pem")
    shutil.copy("kmip-client.key", "old-client.key")
    start_pykmip_server(library)
    with Client(PYKMIP_PORT) as old:
        ids = [old.create(AES, 256, name=state) for state in STATES]
        for uid, state in zip(ids, STATES, strict=True):
            for step in PATHS[state]:
                step(old, uid)
        ids += [old.register_secret(b"a password", "secret"), old.register_opaque(os.urandom(99), "opaque")]
    created = int(time.time())
    guide.follow("Move keys from another server")
    compare_servers(ids)
    ok("each object has its identifier, its value, its name and its state")

    run("conclave backup journal set require")
    backup = conclave(f"backup create --to {backups}")["id"]
    wait_for("a later date of creation", lambda: time.time() > created + 1)
    with Client(PYKMIP_PORT) as old:
        old.deactivate(ids[1])
        # A client rotates its secret, and then takes the first match of the name.
        newer = old.register_secret(b"the next password", "secret")
        older = ids.pop(4)
        assert old.find("secret") == [newer, older]
        create_key_pair(old)
    repeated = attempt(f"{IMPORT} --from-ca old-ca.pem {CLIENT} --output json", AS_KMIP)
    report = json.loads(repeated.stdout)
    assert repeated.returncode and (report["imported"], report["present"], len(report["failed"])) == (1, 6, 2), report
    assert [note["id"] for note in report["notes"]] == [older], report
    compare_servers([*ids, newer])
    refused(f"{IMPORT} --from-ca {cluster.ca} {CLIENT}", "check --from-ca", AS_KMIP)
    ok("a repetition brings what is new, moves a name, and names the key pair")

    cluster.wipe_and_restore(str(backups), backup)
    wait_for("the restored node", lambda: isinstance(get(ids[0]), bytes))
    compare_servers([*ids, newer])
    assert conclave(f"stored-key describe kmip --id {older}")["external_id"] == older
    ok("after a restore, the client fetches the keys from before and after the backup under their old identifiers")


def compare_servers(ids):
    from integrations.tests.kmip.client import Client

    with Client(PYKMIP_PORT) as old, Client() as new:
        for uid in ids:
            assert new.get(uid) == old.get(uid), uid
            attributes = old.attributes(uid, *COMPARED)
            assert attributes.items() <= new.attributes(uid).items(), (attributes, new.attributes(uid))
            assert new.find(attributes["Name"]) == [uid]
