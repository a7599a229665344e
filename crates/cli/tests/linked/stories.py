"""The operations on multi-region keys, in the order of a key's life. `home` is the first domain, and `away` the second."""

import os
from functools import partial

from copies import INVALID_STATE, Cut
from cryptography.hazmat.primitives.asymmetric import padding
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_der_public_key
from domains import expect, refused

UNSUPPORTED = "UnsupportedOperationException"


def replicate(key, state="Enabled", call=None):
    home, away = key.domains.names
    again = partial(key.kms[home].replicate_key, KeyId=key.id, ReplicaRegion=away)
    is_listed = partial(refused, "AlreadyExistsException", "already exists", again)
    here, there = "Enabled primary+1 v1", f"{state} replica v1"
    answer = key.step("ReplicateKey", home, call or again, here, there, has_dry_run=True, while_cut=is_listed)
    if not call and not key.is_hurried:
        wanted = "Creating" if key.cut in (Cut.COMMITTED, Cut.DELIVERED) else state
        expect("the state in the response", answer["ReplicaKeyMetadata"]["KeyState"], wanted)
    is_listed()


def rotate(key, at, version):
    """Rotates the primary in `at` from `version` to the next version."""
    client, other = key.kms[at], key.domains.other(at)
    call = partial(client.rotate_key_on_demand, KeyId=key.id)

    def is_in_progress():
        return "OnDemandRotationStartDate" in client.get_key_rotation_status(KeyId=key.id)

    def while_cut():
        expect("a rotation is in progress", is_in_progress(), True)
        refused("ConflictException", "rotation in progress", call)

    here, there = (
        (f"Enabled {role} v{version} PENDING_ROTATION", f"Enabled {role} v{version + 1}")
        for role in ("primary+1", "replica")
    )
    key.step(f"RotateKeyOnDemand in {at}", at, call, here, there, while_cut=while_cut)
    expect("a rotation is in progress", is_in_progress(), False)
    refused(UNSUPPORTED, "not a multi-region primary key", key.kms[other].rotate_key_on_demand, KeyId=key.id)


def hand_over(key, at, version):
    client, other = key.kms[at], key.domains.other(at)

    def while_cut():
        refused(INVALID_STATE, "is updating its primary region", client.rotate_key_on_demand, KeyId=key.id)
        refused(INVALID_STATE, "is updating its primary region", client.schedule_key_deletion, KeyId=key.id)

    call = partial(client.update_primary_region, KeyId=key.id, PrimaryRegion=other)
    here, there = (f"Updating replica v{version}", f"Enabled replica v{version}"), f"Enabled primary+1 v{version}"
    key.step(f"UpdatePrimaryRegion to {other}", at, call, here, there, has_dry_run=True, while_cut=while_cut)


def promote(key, at, version):
    """The primary is cut off during a rotation, and `at` promotes its replica. Both rotate, and are linked again.

    Returns the current version.
    """
    domains, lost = key.domains, key.domains.other(at)
    rotation = partial(key.kms[lost].rotate_key_on_demand, KeyId=key.id)
    pending = f"v{version} PENDING_ROTATION"
    if key.cut is Cut.NEVER or key.is_hurried:
        domains.wire.cut()
        in_lost = in_promoted = version
    else:
        key.interrupt("the last rotation", lost, rotation, f"Enabled primary+1 {pending}", f"Enabled replica {pending}")
        # A promotion completes the rotation only if the version has arrived.
        in_lost, in_promoted = version + 1, version + (key.cut is Cut.DELIVERED)

    promotion = partial(key.kms[at].update_primary_region, KeyId=key.id, PrimaryRegion=at)
    refused(INVALID_STATE, f"conclave link remove {lost}", promotion)
    domains.remove_link(at)
    promotion()
    if not key.is_hurried:
        key.check("the promotion", {at: f"Enabled primary+1 v{in_promoted}", lost: key.view(lost)})

    domains.remove_link(lost)
    key.wait_for_view(lost, f"Enabled primary+1 v{in_lost}")
    for client in key.kms.values():
        client.rotate_key_on_demand(KeyId=key.id)
    key.ledger.is_split = True
    version = in_promoted + 1
    key.check("two primaries", {at: f"Enabled primary+1 v{version}", lost: f"Enabled primary+1 v{in_lost + 1}"})

    domains.wire.heal()
    for name in domains.names:
        domains.add_link(name)
    key.ledger.end_split()
    # The winner makes up for the rotations of the loser, which has retired its version.
    version = max(version, in_lost + 1)
    key.settle("the return", {at: f"Enabled primary+1 v{version}", lost: f"Enabled replica v{version}"})
    print(f"Promotion in {at}: {key.ledger.decryptions} decryptions so far", flush=True)
    return version


def schedule_deletion(key, version):
    """Both calls are local, so a cut can only come before them."""
    home, away = key.domains.names
    if key.cut is not Cut.NEVER:
        key.domains.wire.cut()
    answer = key.kms[home].schedule_key_deletion(KeyId=key.id, PendingWindowInDays=7)
    expect("the primary", (answer["KeyState"], "DeletionDate" in answer), ("PendingReplicaDeletion", False))
    primary = f"PendingReplicaDeletion primary+1 v{version}"
    key.check("the deletion of the primary", {home: primary, away: f"Enabled replica v{version}"})
    key.kms[away].schedule_key_deletion(KeyId=key.id, PendingWindowInDays=7)


def destroy(key, version):
    """Lets both waiting periods pass. The primary's period begins with the news of the replica's destruction."""
    home, away = key.domains.names
    waiting = f"PendingReplicaDeletion primary+1 v{version}"
    key.settle("the scheduled deletions", {home: waiting, away: f"PendingDeletion replica v{version}"})
    eight_days = partial(key.domains.pass_days, 8)
    key.step("Destruction of the replica", away, eight_days, "absent", f"PendingDeletion primary+0 v{version}")
    eight_days()
    key.settle("the destruction of the primary", {home: "absent", away: "absent"})


def import_material(key, name, material, **arguments):
    client = key.kms[name]
    wrapping = client.get_parameters_for_import(
        KeyId=key.id, WrappingAlgorithm="RSAES_OAEP_SHA_256", WrappingKeySpec="RSA_2048"
    )
    oaep = padding.OAEP(padding.MGF1(SHA256()), SHA256(), None)
    return client.import_key_material(
        KeyId=key.id,
        ImportToken=wrapping["ImportToken"],
        EncryptedKeyMaterial=load_der_public_key(wrapping["PublicKey"]).encrypt(material, oaep),
        ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE",
        **arguments,
    )


def import_and_rotate(key):
    """The life of a key with the origin EXTERNAL, whose material never travels."""
    home, away = key.domains.names
    first, dropped, second = (os.urandom(32) for _ in range(3))
    primary, replica, waiting = "Enabled primary+1", "Enabled replica", "v1 PENDING_MULTI_REGION_IMPORT_AND_ROTATION"
    rotation = partial(key.kms[home].rotate_key_on_demand, KeyId=key.id)
    is_not_imported = partial(refused, INVALID_STATE, f"must first be imported in {away}", rotation)

    def import_new(material):
        call = partial(import_material, key, home, material, ImportType="NEW_KEY_MATERIAL")
        here, there = f"{primary} {waiting} IMPORTED", f"{replica} {waiting} PENDING_IMPORT"
        return key.step("New material at the primary", home, call, here, there, while_cut=is_not_imported)

    import_material(key, home, first)
    replicate(key, "PendingImport")
    if key.cut is not Cut.NEVER:
        key.domains.wire.cut()
    refused("IncorrectKeyMaterialException", "", partial(import_material, key, away, second))
    import_material(key, away, first)
    key.check("the first material", {home: f"{primary} v1", away: f"{replica} v1"})
    key.settle("the first material", {home: f"{primary} v1", away: f"{replica} v1"})

    material_id = import_new(dropped)["KeyMaterialId"]
    call = partial(key.kms[home].delete_imported_key_material, KeyId=key.id, KeyMaterialId=material_id)
    key.step("Deletion of pending material", home, call, f"{primary} v1", f"{replica} v1")

    import_new(second)
    is_not_imported()
    call = partial(import_material, key, away, second, ImportType="EXISTING_KEY_MATERIAL")
    here, there = (f"{role} v1 PENDING_ROTATION IMPORTED" for role in (replica, primary))
    key.step("New material at the replica", away, call, here, there)
    key.step("Rotation to imported material", home, rotation, f"{primary} v2", f"{replica} v2")

    key.kms[away].delete_imported_key_material(KeyId=key.id)
    key.settle("a local deletion of material", {home: f"{primary} v2", away: "PendingImport replica v2"})
