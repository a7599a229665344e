//! The receipt of an erasure lists each kind of copy that the cluster cannot check, and no other.

use std::fs;

use conclave_input::time::DAY_MS;

use super::repository::Repository;
use super::scene::{HOUR_MS, Scene};
use crate::harness::keys::key;
use crate::harness::{Cluster, LONG, faults, json, wait_for};
use crate::links::start_linked;

/// The keys are erased together, and each gets a receipt of its own.
#[test]
#[ignore = "long: waits"]
fn a_receipt_lists_an_import_and_the_removals_and_manual_backups_since_the_keys_creation() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut scene = Scene::new(&mut cluster, None);
    let oldest = scene.create_key("");
    scene.call("node remove n3");
    scene.cluster.kill("n3");
    scene.keep_members(&["n1", "n2"]);
    wait_for("the new shares", LONG, || {
        scene.cluster.status().filter(|it| it["share_epoch"] != 1 && it["pending_epoch"].is_null())
    });

    // An event also counts for the keys of the next half hour.
    scene.pass(HOUR_MS);
    let backed_up = scene.create_key("");
    let backups = scene.cluster.dir.path().join("by-hand");
    scene.call(&format!("backup create --to {}", backups.display()));

    scene.pass(HOUR_MS);
    let clean = scene.create_key("");
    let imported = scene.call("key create --external")["key_id"].as_str().unwrap().to_owned();
    let material = scene.cluster.dir.path().join("material");
    fs::write(&material, [7; 32]).unwrap();
    key(scene.cluster, &["import", &imported, "--in", material.to_str().unwrap()]).unwrap();

    let keys = [oldest, backed_up, clean, imported].map(|id| scene.schedule_deletion(&id));
    let [oldest, backed_up, clean, imported] = &keys;
    scene.destroy_and_sweep(imported);
    scene.pass(DAY_MS);
    scene.assert_erased(oldest, &["manual-backup", "former-node"]);
    scene.assert_erased(backed_up, &["manual-backup"]);
    scene.assert_erased(clean, &[]);
    scene.assert_erased(imported, &["imported"]);
}

#[test]
#[ignore = "long: waits"]
fn an_emptied_mount_point_delays_the_erasure_for_a_day_and_then_counts_as_a_former_repository() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::in_folder(Some(1))));
    let key = scene.schedule_deletion(&scene.create_key(""));
    scene.destroy_and_sweep(&key);
    let mount_point = scene.repository().location.clone();
    fs::rename(&mount_point, format!("{mount_point}-unmounted")).unwrap();
    fs::create_dir(&mount_point).unwrap();
    scene.pass_with_backup(DAY_MS);
    scene.wait_for_round(&key);
    scene.assert_erasure_waits(&key);
    assert_eq!(scene.tombstone(&key)["obstacles"][0]["kind"], "emptied-repository");
    scene.pass_with_backup(DAY_MS);
    scene.assert_erased(&key, &["former-repository"]);
}

#[cfg(feature = "s3")]
#[test]
#[ignore = "long: waits"]
fn a_bucket_with_versions_delays_nothing_and_appears_in_the_receipt() {
    if !faults::ready() {
        return;
    }
    let repository = Repository::in_mock();
    repository.mock().bucket().has_object_lock = true;
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(repository));
    let key = scene.schedule_deletion(&scene.create_key(""));
    scene.destroy_and_sweep(&key);
    scene.pass_with_backup(DAY_MS);
    scene.assert_erased(&key, &["bucket-versions"]);
}

#[test]
#[ignore = "long: waits"]
fn the_receipt_of_a_replica_points_to_the_linked_domain() {
    if !faults::ready() {
        return;
    }
    let [eu, mut us] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let created = json(&mut eu.command("key create --multi-region", &[])).unwrap();
    let id = created["key_id"].as_str().unwrap();
    json(&mut eu.command(&format!("key replicate {id} --to us"), &[])).unwrap();
    eu.wait_link("us", "active");
    // The link would not survive the new certificates and the shifted clock.
    us.remove_link("eu");

    let mut scene = Scene::in_regions(&mut us, &["virginia"], None);
    let key = scene.schedule_deletion(id);
    scene.destroy_and_sweep(&key);
    scene.pass(DAY_MS);
    scene.assert_erased(&key, &["replica"]);
}
