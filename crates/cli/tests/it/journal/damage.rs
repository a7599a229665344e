//! `backup verify`, a restore drill and a restore read the journal, and name each bad object.
//! A living cluster heals its repository.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use conclave_proto::Exception;

use super::replay::objects;
use crate::harness::files::{copy_tree, flip_bit, read_tree};
use crate::harness::journal::{Ciphertext, Site, group_size};
use crate::harness::{LONG, json, wait_for};

/// Creates a key, and returns the object that has saved it.
fn save_one_key(site: &Site) -> (PathBuf, Vec<Ciphertext>) {
    let before = objects(site).len();
    let created = site.create_keys(1);
    site.wait_until_saved();
    (objects(site).remove(before), created)
}

fn name_of(object: &Path) -> &str {
    object.file_stem().unwrap().to_str().unwrap()
}

#[test]
#[ignore = "long: processor time"]
fn a_changed_a_foreign_and_a_missing_object_are_named_and_the_other_keys_return() {
    let foreign = std::thread::spawn(|| {
        let other = Site::with_folder(1, &[]);
        other.turn_on("follow");
        // The object must be newer than the backup of the first cluster, or a restore skips it.
        let created = other.create_keys(1);
        for _ in 0..60 {
            other.encrypt_again(&created);
        }
        other.wait_until_saved();
        let object = save_one_key(&other).0;
        (object.file_name().unwrap().to_owned(), fs::read(object).unwrap())
    });
    let mut site = Site::with_folder(1, &[]);
    site.call("key create --alias old");
    site.turn_on("follow");
    let mut kept = site.create_keys(group_size());
    site.wait_until_saved();
    let (changed, under_changed) = save_one_key(&site);
    kept.extend(save_one_key(&site).1);
    let (missing, under_missing) = save_one_key(&site);
    kept.extend(save_one_key(&site).1);

    // The cluster would heal its own repository, so the damage goes into a copy.
    let copy = site.path("copy");
    copy_tree(Path::new(&site.location), &copy);
    let in_copy = |object: PathBuf| copy.join(object.strip_prefix(&site.location).unwrap());
    let (changed, missing) = (in_copy(changed), in_copy(missing));
    let verify = format!("backup verify {}", copy.display());
    assert_eq!(site.call(&verify)["journal"]["objects"], objects(&site).len());
    let drill = format!("drill restore --key alias/old --rto 10m --from {}", copy.display());
    let drill = |site: &Site| {
        site.with_shares(&drill).arg("--report-dir").arg(site.path("")).output().unwrap()
    };
    let output = drill(&site);
    let report = String::from_utf8(output.stdout).unwrap();
    let newest_key = kept.last().unwrap().key.rsplit('/').next().unwrap();
    assert!(output.status.success() && report.contains(newest_key), "{report}");
    assert!(report.contains("decrypt under the journal's newest key"), "{report}");

    flip_bit(&changed);
    fs::remove_file(&missing).unwrap();
    let (name, bytes) = foreign.join().unwrap();
    let foreign = changed.with_file_name(name);
    fs::write(&foreign, bytes).unwrap();
    let assert_named = |text: &str| {
        for object in [&changed, &missing, &foreign] {
            assert!(text.contains(name_of(object)), "{object:?} is not named in: {text}");
        }
    };
    let output = site.cluster.command(&verify, &[]).output().unwrap();
    assert_eq!(output.status.code(), Some(5));
    let failure = String::from_utf8(output.stderr).unwrap();
    assert_named(&failure);
    assert!(failure.contains("make a new backup"), "{failure}");
    let output = drill(&site);
    assert!(!output.status.success());
    assert_named(&String::from_utf8(output.stdout).unwrap());

    site.destroy();
    fs::remove_dir_all(&site.location).unwrap();
    std::os::unix::fs::symlink(&copy, &site.location).unwrap();
    let dry_run = format!("backup restore {} --dry-run", site.location);
    assert_named(&json(&mut site.with_shares(&dry_run)).unwrap().to_string());
    let report = site.restore(&[]);
    assert_named(&report.to_string());
    assert_eq!(report["hold_clients"], true);
    site.call("recover admit-clients");
    let (replayed, salvaged) = kept.split_at(group_size());
    assert_eq!([site.states(replayed), site.states(salvaged)], [["Enabled"], ["Disabled"]]);
    site.assert_decrypts(&kept);
    assert_eq!(site.states(&[under_changed, under_missing].concat()), [Exception::NotFound.name()]);

    // No backup of the restored cluster has the lost keys, and the advice ends the failure.
    site.wait_until_saved();
    let failure = json(&mut site.cluster.command(&verify, &[])).unwrap_err();
    assert!(failure.contains(name_of(&changed)), "{failure}");
    assert!(failure.contains("out of keys/") && !failure.contains("make a new"), "{failure}");
    for object in [changed, foreign] {
        fs::remove_file(object).unwrap();
    }
    site.call(&verify);
}

fn newest_file(site: &Site, folder: &str) -> PathBuf {
    let files = read_tree(&Path::new(&site.location).join(folder)).into_keys();
    files.max_by_key(|file| file.metadata().unwrap().modified().unwrap()).unwrap()
}

fn manifests(site: &Site) -> BTreeSet<PathBuf> {
    let files = fs::read_dir(Path::new(&site.location).join("backups")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|it| it == "manifest")).collect()
}

fn is_damage_reported(site: &Site) -> bool {
    site.call("backup journal status")["problems"].to_string().contains("journal-damaged")
}

#[test]
fn damage_is_reported_until_a_new_backup_has_the_keys() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    let (lost, mut kept) = save_one_key(&site);
    kept.extend(save_one_key(&site).1);
    site.cluster.kill("n1");
    fs::remove_file(&lost).unwrap();
    // A file in the place of this directory makes each backup fail.
    let audit = Path::new(&site.location).join("audit");
    fs::remove_dir_all(&audit).unwrap();
    fs::write(&audit, "").unwrap();
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    wait_for("the finding", LONG, || is_damage_reported(&site).then_some(()));
    let status = wait_for("the broken chain", LONG, || {
        Some(site.call("backup journal status")).filter(|it| it["all_saved"] == false)
    });
    let listed = site.call(&format!("backup list {}", site.location));
    assert_eq!(
        status["restorable_until"],
        listed["backups"].as_array().unwrap().last().unwrap()["time"]
    );
    kept.extend(site.create_keys(1));
    let doctor = site.cluster.command("doctor", &[]).output().unwrap();
    let report = String::from_utf8(doctor.stdout).unwrap();
    assert!(!doctor.status.success() && report.contains(name_of(&lost)), "{report}");

    fs::remove_file(&audit).unwrap();
    wait_for("the healing", LONG, || (!is_damage_reported(&site)).then_some(()));
    site.wait_until_saved();
    site.destroy();
    site.restore(&[]);
    site.assert_decrypts(&kept);
}

#[test]
#[ignore = "long: processor time"]
fn each_deleted_or_changed_file_that_the_keys_need_is_healed() {
    let damages: [fn(&Path); 2] = [flip_bit, |file| fs::remove_file(file).unwrap()];
    std::thread::scope(|scope| {
        for folder in ["backups", "snapshots", "keys"] {
            for damage in damages {
                scope.spawn(move || {
                    let mut site = Site::with_folder(1, &[]);
                    let mut kept = site.create_keys(1);
                    site.turn_on("require");
                    kept.extend(save_one_key(&site).1);
                    let file = newest_file(&site, folder);
                    kept.extend(save_one_key(&site).1);
                    let before = manifests(&site);
                    damage(&file);
                    let what = format!("a backup after the damage to {}", file.display());
                    wait_for(&what, 2 * LONG, || {
                        (!manifests(&site).is_subset(&before)).then_some(())
                    });
                    site.destroy();
                    site.restore(&[]);
                    site.assert_decrypts(&kept);
                });
            }
        }
    });
}
