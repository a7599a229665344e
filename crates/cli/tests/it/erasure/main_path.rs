//! One command erases a key by the printed date, and a cluster without such a key does no work.

use std::time::Instant;

use conclave_input::time::DAY_MS;

use super::repository::Repository;
use super::scene::{DoomedKey, HOUR_MS, OBSERVATION_TIME, SWEPT, Scene};
use super::search::{KeySearch, LocationKind, Occurrence, repeat_until};
use crate::harness::{Cluster, LONG, faults, run, wait_for};

#[test]
fn one_command_erases_a_key_from_every_file_and_from_memory() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::anywhere(Some(1))));
    let (key, search) = spread_key(&mut scene);
    destroy_and_sweep_in_one_run(&mut scene, &key, &search);

    scene.pass_with_backup(DAY_MS);
    scene.assert_erased(&key, &[]);
    search.assert_nowhere(&scene);
}

#[test]
#[ignore = "long: waits"]
fn three_members_that_share_a_repository_erase_a_key_and_then_sweep_no_more() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut scene = Scene::new(&mut cluster, Some(Repository::anywhere(Some(2))));
    let survivor = scene.create_key("");
    let (key, search) = spread_key(&mut scene);
    destroy_and_sweep_in_one_run(&mut scene, &key, &search);

    // It takes two further backups to displace the last one with the key.
    for _ in 0..2 {
        scene.pass_with_backup(DAY_MS);
        scene.wait_for_round(&key);
    }
    scene.assert_erased(&key, &[]);
    search.assert_nowhere(&scene);

    let count_rounds = |scene: &Scene<'_>| scene.audited("SweepFiles").len();
    wait_for_quiet_log(&scene);
    let entries = count_rounds(&scene);
    scene.pass_with_backup(DAY_MS);
    wait_for_quiet_log(&scene);
    assert_eq!(count_rounds(&scene), entries);
    scene.use_key(&survivor);
    scene.cluster.assert_consistent();
}

#[test]
#[ignore = "long: waits"]
fn with_the_default_backups_an_exempt_key_in_daily_use_is_erased_within_16_days() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::anywhere(None)));
    scene.call("access set --deletion-protection-days 30 --deletion-protection-except shred=yes");
    let exempt = scene.create_key("--tag shred=yes");
    let protected = scene.create_key("");
    for _ in 0..2 {
        scene.pass_with_backup(DAY_MS);
        scene.use_key(&exempt);
        scene.use_key(&protected);
    }
    let search = KeySearch::new(&scene, &exempt);
    let refusal = scene.try_call(&format!("key schedule-deletion {protected} --days 7"));
    assert!(refusal.as_ref().is_err_and(|it| it.contains("AccessDenied")), "{refusal:?}");

    let commanded_ms = scene.now_ms();
    let key = scene.schedule_deletion(&exempt);
    assert_eq!(key.erased_by_ms, key.deletion_ms + 9 * DAY_MS);
    scene.destroy_and_sweep(&key);
    search.assert_in_files(&scene, &[LocationKind::Backup]);
    for backup in 1..=32 {
        scene.pass_with_backup(6 * HOUR_MS);
        if backup % 4 == 0 {
            scene.wait_for_round(&key);
        }
        if backup >= 28 && scene.is_erased(&key) {
            break;
        }
    }
    let erased_ms = scene.assert_erased(&key, &[]);
    assert!(erased_ms <= commanded_ms + 16 * DAY_MS, "{erased_ms} after {commanded_ms}");
    search.assert_nowhere(&scene);

    // The erasure has waited for the retention, and has cost no backup.
    assert!(erased_ms >= key.deletion_ms + 7 * DAY_MS, "{erased_ms} after {}", key.deletion_ms);
    let listed = scene.call(&format!("backup list {}", scene.repository().location));
    assert_eq!(listed["backups"].as_array().unwrap().len(), 28, "{listed}");
}

#[test]
fn a_cluster_without_destroyed_keys_does_no_sweep_and_writes_no_audit_entry() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::anywhere(Some(1))));
    let pending = scene.create_key("");
    scene.schedule_deletion(&pending);
    scene.pass_with_backup(2 * DAY_MS);

    wait_for_quiet_log(&scene);
    for action in ["SweepFiles", "EraseKey"] {
        let entries = scene.audited(action);
        assert!(entries.is_empty(), "{entries:#?}");
    }
    assert!(!scene.cluster.log_of("n1").contains(SWEPT));
}

/// Brings a key into each kind of file, and schedules its deletion.
fn spread_key(scene: &mut Scene<'_>) -> (DoomedKey, KeySearch) {
    let id = scene.create_key("");
    // The journal begins with a backup, and that with a snapshot. Only later changes go into its
    // objects, and into the cache's database after a restart.
    scene.call("backup journal set follow");
    wait_until_saved(scene);
    scene.call(&format!("key rotate {id}"));
    let key = scene.schedule_deletion(&id);
    wait_until_saved(scene);
    let search = KeySearch::new(scene, &id);
    let kinds = [
        LocationKind::RaftSegment,
        LocationKind::Snapshot,
        LocationKind::CacheDatabase,
        LocationKind::Backup,
        LocationKind::JournalObject,
    ];
    search.assert_in_files(scene, &kinds);
    (key, search)
}

/// A restart would empty the cache and the memory by itself.
fn destroy_and_sweep_in_one_run(scene: &mut Scene<'_>, key: &DoomedKey, search: &KeySearch) {
    scene.approach(key);
    for id in &scene.members {
        run(scene.cluster.cli_at(id).args(["--timeout", "60", "key", "describe", &key.id]));
    }
    let is_in_each_node = |found: &[Occurrence]| {
        let has = |id: &String, kind| found.iter().any(|it| it.node == *id && it.kind == kind);
        scene
            .members
            .iter()
            .all(|id| has(id, LocationKind::Memory) && has(id, LocationKind::RaftSegment))
            && found.iter().any(|it| it.kind == LocationKind::CacheDatabase)
    };
    repeat_until("the key in each node", || search.search_all(scene), is_in_each_node);

    scene.destroy(key);
    scene.skip_to_first_round();
    scene.wait_for_round(key);
    let is_only_in_repository =
        |found: &[Occurrence]| !found.is_empty() && found.iter().all(|it| it.node.is_empty());
    repeat_until("the key only in backups", || search.search_all(scene), is_only_in_repository);
    let tombstone = scene.tombstone(key);
    assert!(!scene.is_erased(key), "{tombstone}");
    assert_eq!(tombstone["unswept_members"], serde_json::json!([]), "{tombstone}");
}

fn wait_until_saved(scene: &Scene<'_>) {
    for id in &scene.members {
        wait_for(&format!("{id} to report all keys as saved"), LONG, || {
            let mut status = scene.cluster.cli_at(id);
            status.args(["--output", "json", "backup", "journal", "status"]);
            (crate::harness::json(&mut status).ok()?["all_saved"] == true).then_some(())
        });
    }
}

/// Waits until the audit log has not grown for some seconds.
fn wait_for_quiet_log(scene: &Scene<'_>) {
    let mut last_size = 0;
    let mut grown = Instant::now();
    wait_for("the audit log to stop growing", LONG, || {
        let size = scene.cluster.own_status("n1")?["audit_size"].as_u64()?;
        if size != last_size {
            last_size = size;
            grown = Instant::now();
        }
        (grown.elapsed() > OBSERVATION_TIME).then_some(())
    });
}
