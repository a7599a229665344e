//! `backup verify`, a restore drill and a restore read the journal, and name each bad object.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use conclave_proto::Exception;

use crate::harness::files::read_tree;
use crate::harness::journal::{Ciphertext, Site, group_size};
use crate::harness::json;

fn objects(site: &Site) -> BTreeSet<PathBuf> {
    let dir = Path::new(&site.location).join("keys");
    if dir.exists() { read_tree(&dir).into_keys().collect() } else { BTreeSet::new() }
}

/// Creates a key, and returns the object that has saved it.
fn save_one_key(site: &Site) -> (PathBuf, Vec<Ciphertext>) {
    let before = objects(site);
    let created = site.create_keys(1);
    site.wait_until_saved();
    let new = Vec::from_iter(&objects(site) - &before);
    assert_eq!(new.len(), 1, "{new:?}");
    (new[0].clone(), created)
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

    let verify = format!("backup verify {}", site.location);
    assert_eq!(site.call(&verify)["journal"]["objects"], objects(&site).len());
    let drill = format!("drill restore --key alias/old --rto 10m --from {}", site.location);
    let drill = |site: &Site| {
        site.with_shares(&drill).arg("--report-dir").arg(site.path("")).output().unwrap()
    };
    let output = drill(&site);
    let report = String::from_utf8(output.stdout).unwrap();
    let newest_key = kept.last().unwrap().key.rsplit('/').next().unwrap();
    assert!(output.status.success() && report.contains(newest_key), "{report}");
    assert!(report.contains("decrypt under the journal's newest key"), "{report}");

    let mut bytes = fs::read(&changed).unwrap();
    bytes[100] ^= 1;
    fs::write(&changed, bytes).unwrap();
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
    let dry_run = format!("backup restore {} --dry-run", site.location);
    assert_named(&json(&mut site.with_shares(&dry_run)).unwrap().to_string());
    assert_named(&site.restore(&[]).to_string());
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
