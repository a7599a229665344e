"""Continuous backup in SeaweedFS: restores, a hanging store, and damage to each kind of file."""

import itertools
import time

from integrations.harness.cluster import conclave
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.tests.support.backup_store import LOCATION, BackupStore, wait_until_saved
from integrations.tests.support.last_state import Team, check_going_back, check_last_state

NEEDS = ["weed"]
# Longer than a pass of each of the leader's loops.
IDLE_SECS = 35


def main():
    store = BackupStore()
    team = Team(LOCATION)
    check_idle(store, team)
    check_last_state(team)
    check_going_back(team)
    check_hanging(store, team)
    check_salvage(store, team)
    check_healing(store, team)


def check_idle(store, team):
    wait_until_saved(team.cluster)
    before = store.names()
    for _ in range(IDLE_SECS):
        team.assert_clients_work()
        time.sleep(1)
    assert store.names() == before
    ok("a domain whose keys are only used writes no object")


def check_hanging(store, team):
    def disable():
        return team.kms.disable_key(KeyId=key)["ResponseMetadata"]["HTTPHeaders"].get("conclave-unsaved")

    key = team.create_key()
    with store.hanging():
        assert disable() == "true"
        assert team.kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Disabled"
        team.assert_clients_work()
    wait_until_saved(team.cluster)
    assert disable() is None
    ok("while the store hangs, Decrypt works, and DisableKey works and says that it is unsaved")


def check_salvage(store, team):
    before = store.names()
    run("conclave key disable first")
    (lost,) = store.names() - before
    key = team.create_key()
    team.ciphertexts.append(team.encrypt(key))
    team.cluster.wipe()
    store.write(lost, None)
    assert lost in team.lose_and_restore()["journal"]["replay"]["gap"]
    run("conclave recover admit-clients")
    team.kms.enable_key(KeyId=key)
    team.assert_clients_work()
    ok("a restore names a gap, and salvages the key behind it")


def check_healing(store, team):
    def manifests():
        return {name for name in store.names() if name.startswith("backups/")}

    for folder, is_deleted in itertools.product(("keys/", "snapshots/", "backups/"), (True, False)):
        before = store.names()
        run("conclave backup journal set require --adopt")
        wait_until_saved(team.cluster)
        team.ciphertexts.append(team.encrypt(team.create_key()))
        wait_until_saved(team.cluster)
        name = max(it for it in store.names() - before if it.startswith(folder))
        known = manifests()
        content = bytearray(store.read(name))
        content[len(content) // 2] ^= 1
        store.write(name, None if is_deleted else bytes(content))
        wait_for(f"a backup after the damage to {name}", lambda known=known: manifests() - known, pause_secs=1)
        assert not team.lose_and_restore()["journal"]["replay"]["gap"]
        team.assert_clients_work()
    ok("the cluster heals a deleted and a changed object, snapshot and manifest")

    for name in store.names():
        if name.startswith("identity/"):
            store.write(name, None)
    wait_for("doctor", lambda: "no restore is known" in attempt("conclave doctor").stdout, pause_secs=1)
    wait_for("a failure", lambda: "journal-failing" in str(conclave("backup journal status")), pause_secs=1)
    assert attempt("conclave doctor").returncode == 1
    ok("doctor fails without the identity of the repository")
