//! An obstacle delays the erasure, `doctor` names it before the date, and its remedy ends the delay.

use std::fs;

use conclave_input::time::DAY_MS;
#[cfg(feature = "s3")]
use conclave_s3_mock::Response;
use serde_json::Value;

use super::repository::Repository;
use super::scene::{DoomedKey, HOUR_MS, Scene, parameter};
use super::search::{KeySearch, LocationKind};
use crate::harness::observer::doctor;
use crate::harness::{Cluster, LONG, faults, regions, run, wait_for};

/// A recovered domain cannot rule out these copies of its earlier keys.
const AFTER_RECOVERY: [&str; 4] =
    ["manual-backup", "former-node", "former-repository", "bucket-versions"];

#[test]
#[ignore = "long: a further fault"]
fn a_stopped_member_delays_the_erasure_until_it_has_swept_twice() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut scene = Scene::new(&mut cluster, None);
    let (key, search) = doom_key(&mut scene);
    let stopped = scene.members[2].clone();
    scene.stop_member(&stopped);
    scene.approach(&key);
    scene.destroy(&key);
    scene.skip_to_first_round();
    // The leader waits for the stopped member before its own report, so only the starts count here.
    scene.wait_for_reports(&key, &[]);
    scene.pass(DAY_MS);
    scene.wait_for_reports(&key, &[]);

    assert_delayed(&scene, &key, "silent-member", &format!("{stopped} has not swept"));
    let tombstone = scene.tombstone(&key);
    let unswept = tombstone["unswept_members"].as_array().unwrap();
    assert!(unswept.iter().any(|it| *it == stopped), "{tombstone}");
    let found = search.search_files(&scene);
    assert!(found.iter().any(|it| it.node == stopped), "{found:#?}");

    scene.start_member(&stopped);
    scene.wait_for_round(&key);
    wait_for_doctor_without_delay(&scene);
    scene.assert_erasure_waits(&key);
    scene.pass(DAY_MS);
    scene.assert_erased(&key, &[]);
    search.assert_nowhere(&scene);
}

#[cfg(feature = "s3")]
#[test]
#[ignore = "long: a further fault"]
fn a_hanging_repository_delays_the_erasure_until_it_answers() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::in_mock()));
    let (key, search) = doom_key(&mut scene);
    scene.destroy_and_sweep(&key);
    scene.repository().mock().bucket().set_rule(|_| Some(Response::silence()));
    scene.pass(DAY_MS);
    scene.wait_for_round(&key);

    assert_delayed(&scene, &key, "unreadable-repository", &scene.repository().location);
    search.assert_in_files(&scene, &[LocationKind::Backup]);

    scene.repository().mock().bucket().set_rule(|_| None);
    assert_delay_ends(&scene, &key, &search, &[]);
}

#[cfg(feature = "s3")]
#[test]
#[ignore = "long: a further fault"]
fn a_refused_deletion_delays_the_erasure_until_the_retention_succeeds() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::in_mock()));
    let (key, search) = doom_key(&mut scene);
    scene.destroy_and_sweep(&key);
    let old_backup = newest_backup(&scene);
    scene.repository().mock().bucket().set_rule(|request| {
        (request.method == "DELETE").then(|| Response::error(403, "AccessDenied"))
    });
    scene.pass(DAY_MS);
    wait_for("the retention to fail", LONG, || {
        scene.cluster.log_of("n1").contains("refused deletions").then_some(())
    });
    scene.wait_for_round(&key);

    assert_delayed(&scene, &key, "overdue-backup", &old_backup);
    search.assert_in_files(&scene, &[LocationKind::Backup]);

    scene.repository().mock().bucket().set_rule(|_| None);
    scene.pass_with_backup(6 * HOUR_MS);
    assert_delay_ends(&scene, &key, &search, &[]);
}

#[test]
#[ignore = "long: a further fault"]
fn a_backup_that_a_restore_has_rejected_delays_the_erasure_until_its_files_are_deleted() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut scene = Scene::new(&mut cluster, Some(Repository::anywhere(Some(1))));
    let location = scene.repository().location.clone();
    let id = scene.create_key("");
    let search = KeySearch::new(&scene, &id);
    let [chosen, rejected] = [(); 2].map(|()| {
        scene.create_key("");
        scene.call(&format!("backup create --to {location}"));
        newest_backup(&scene)
    });
    scene.cluster.kill("n1");
    let node = scene.cluster.node("n1").clone();
    fs::remove_dir_all(&node.data_dir).unwrap();
    let restore = format!("--timeout 120 backup restore {location} --backup {chosen} --yes");
    run(scene.cluster.command(&restore, &[1, 2, 3]).arg("--config").arg(&node.config));
    scene.finish_recovery("n1");
    scene.wait_for_backup();
    let key = scene.schedule_deletion(&id);
    scene.destroy_and_sweep(&key);
    scene.pass_with_backup(DAY_MS);
    scene.wait_for_round(&key);

    let manifest = format!("backups/{rejected}.manifest");
    assert_delayed(&scene, &key, "abandoned-backup", &manifest);
    search.assert_in_files(&scene, &[LocationKind::Backup]);

    // The snapshot still has the key. For an hour, it could also belong to a running backup.
    scene.repository().delete(&manifest);
    let snapshot = wait_for("a report of the snapshot", 2 * LONG, || {
        let entries = scene.audited("SweepFiles");
        let report = entries.iter().max_by_key(|it| it["time_ms"].as_u64())?;
        let is_unproven = parameter(report, "obstacle") == Some("unproven-file");
        parameter(report, "file").filter(|_| is_unproven).map(str::to_owned)
    });
    scene.pass(2 * HOUR_MS);
    assert_delayed(&scene, &key, "unproven-file", &snapshot);
    search.assert_in_files(&scene, &[LocationKind::Backup]);

    scene.repository().delete(&snapshot);
    assert_delay_ends(&scene, &key, &search, &AFTER_RECOVERY);
}

#[test]
#[ignore = "long: a further fault"]
fn the_files_from_before_a_promotion_delay_the_erasure_until_they_are_deleted() {
    if !faults::ready() {
        return;
    }
    let mut cluster = regions::start("a,a,b", "standby", &["--home", "a"]);
    let mut scene = Scene::in_regions(&mut cluster, &["a", "a", "b"], None);
    let (key, search) = doom_key(&mut scene);
    scene.approach(&key);
    scene.destroy(&key);
    scene.cluster.wait_same_head(&["n1", "n2", "n3"]);
    for id in ["n3", "n1", "n2"] {
        scene.cluster.kill(id);
    }
    scene.keep_members(&["n3"]);
    let standby = scene.cluster.node("n3").clone();
    let promote = "--timeout 120 standby promote --switched-off n1,n2";
    run(scene.cluster.command(promote, &[1, 2, 3]).arg("--config").arg(&standby.config));
    scene.finish_recovery("n3");
    scene.wait_for_round(&key);
    scene.pass(DAY_MS);
    scene.wait_for_round(&key);

    let entries = fs::read_dir(&standby.data_dir).unwrap().map(|entry| entry.unwrap().path());
    let mut old_files = entries.filter(|it| it.to_string_lossy().contains("/before-promotion-"));
    let old_files = old_files.next().unwrap();
    assert_delayed(&scene, &key, "old-files", &old_files.to_string_lossy());
    search.assert_in_files(&scene, &[LocationKind::BeforePromotion]);

    fs::remove_dir_all(&old_files).unwrap();
    assert_delay_ends(&scene, &key, &search, &AFTER_RECOVERY);
}

fn doom_key(scene: &mut Scene<'_>) -> (DoomedKey, KeySearch) {
    let id = scene.create_key("");
    let key = scene.schedule_deletion(&id);
    (key, KeySearch::new(scene, &id))
}

fn newest_backup(scene: &Scene<'_>) -> String {
    let listed = scene.call(&format!("backup list {}", scene.repository().location));
    listed["backups"].as_array().unwrap().last().unwrap()["id"].as_str().unwrap().to_owned()
}

/// Asserts that the tombstone and `doctor` show an obstacle with `name` before the key's date, and
/// that the erasure waits.
fn assert_delayed(scene: &Scene<'_>, key: &DoomedKey, kind: &str, name: &str) {
    let has_name = |text: &Value| text.as_str().is_some_and(|text| text.contains(name));
    wait_for(&format!("the obstacle {kind} with {name}"), LONG, || {
        let tombstone = scene.tombstone(key);
        let mut obstacles = tombstone["obstacles"].as_array()?.iter();
        obstacles.any(|it| it["kind"] == kind && has_name(&it["detail"])).then_some(())
    });
    wait_for(&format!("`doctor` to report erasure-delayed with {name}"), LONG, || {
        find_delays(scene).iter().any(|it| has_name(&it["message"])).then_some(())
    });
    scene.assert_erasure_waits(key);
    assert!(scene.now_ms() < key.erased_by_ms, "the date {} has passed", key.erased_by_ms);
}

fn assert_delay_ends(scene: &Scene<'_>, key: &DoomedKey, search: &KeySearch, outside: &[&str]) {
    scene.assert_erased(key, outside);
    search.assert_nowhere(scene);
    wait_for_doctor_without_delay(scene);
}

fn wait_for_doctor_without_delay(scene: &Scene<'_>) {
    wait_for("`doctor` to report no delay", LONG, || find_delays(scene).is_empty().then_some(()));
}

/// The problems of `doctor` with the code `erasure-delayed`. Prints all problems, for a failed test.
fn find_delays(scene: &Scene<'_>) -> Vec<Value> {
    let (_, report) = doctor(scene.cluster.cli(), &[]);
    let problems = report["problems"].as_array().unwrap();
    let lines = problems.iter().map(|it| format!("{} {}", it["code"], it["message"]));
    eprintln!("doctor: {}", Vec::from_iter(lines).join("; "));
    problems.iter().filter(|it| it["code"] == "erasure-delayed").cloned().collect()
}
