//! A restore returns the last saved state.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::harness::files::read_tree;
use crate::harness::journal::Site;
use crate::harness::{json, run};

/// The files of the key journal, oldest first.
pub(super) fn objects(site: &Site) -> Vec<PathBuf> {
    let dir = Path::new(&site.location).join("keys");
    let mut files =
        if dir.exists() { Vec::from_iter(read_tree(&dir).into_keys()) } else { Vec::new() };
    files.sort_by_key(|file| (file.as_os_str().len(), file.clone()));
    files
}

fn backups(site: &Site) -> usize {
    site.call(&format!("backup list {}", site.location))["backups"].as_array().unwrap().len()
}

fn listings(site: &Site) -> [Value; 3] {
    [("key", "keys"), ("alias", "aliases"), ("principal", "principals")].map(|(noun, field)| {
        let mut listed = site.call(&format!("{noun} list"))[field].take();
        for item in listed.as_array_mut().unwrap() {
            item.as_object_mut()
                .unwrap()
                .retain(|name, _| !name.starts_with("last_use") && name != "last_read_ms");
        }
        listed
    })
}

#[test]
fn keys_names_and_rights_come_back_as_they_were_without_a_further_backup() {
    let mut site = Site::with_folder(1, &["--snapshot-entries", "20"]);
    let old = site.create_keys(2);
    site.turn_on("require");
    site.call("principal remove key-user");
    site.wait_until_saved();

    // Neither uses nor a restart from a later snapshot cost an object or a backup.
    let before = objects(&site);
    let backups_before = backups(&site);
    (0..45).for_each(|_| drop(site.encrypt_again(&old[..1])));
    site.cluster.kill("n1");
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    site.wait_until_saved();
    assert_eq!(objects(&site), before);

    site.call("operator rotate-domain-key");
    let kept = [site.create_keys(2), site.rotate(&old[..1])].concat();
    let versions = site.assert_decrypts(&kept);
    site.call("key create --alias late");
    site.call(&format!("key disable {}", old[1].key));
    site.wait_until_saved();
    assert_eq!(backups(&site), backups_before);
    let last_state = listings(&site);
    site.destroy();

    let verified = site.call(&format!("backup verify {}", site.location));
    let report = site.restore(&[]);
    let replay = &report["journal"]["replay"];
    assert!(replay["restorable_until"].is_string() && replay["gap"].is_null(), "{replay}");
    assert_eq!(replay["restorable_until"], verified["restorable_until"]);
    assert_eq!(replay["to_review"][0]["action"], "DeletePrincipal");
    assert_eq!([&report["journal"]["new_keys"], &report["journal"]["new_versions"]], [3, 1]);
    assert_eq!(report["hold_clients"], false);
    assert_eq!(listings(&site), last_state);
    assert_eq!(site.assert_decrypts(&site.encrypt_again(&kept)), versions);
    assert!(
        !site
            .cluster
            .cli_as("key-user")
            .args(["key", "describe", "late"])
            .output()
            .unwrap()
            .status
            .success()
    );

    assert_eq!(site.audited("DeletePrincipal").len(), 1);
    assert!(Value::from(site.audited("RecoverDomain")).to_string().contains("usesMissing"));
    site.call("audit verify");
}

#[test]
fn material_whose_release_was_not_saved_works_even_without_the_repository() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("require");
    let used = site.create_keys(1);
    site.wait_until_saved();
    site.destroy();
    let [_creation, release] = objects(&site).try_into().unwrap();
    fs::remove_file(release).unwrap();
    run(&mut site.restore_command(&[]));
    fs::remove_dir_all(&site.location).unwrap();
    site.start_alone("n1");
    run(&mut site.with_shares("recover finish"));
    assert_eq!(site.states(&used), ["Enabled"]);
    site.assert_decrypts(&used);
}

#[test]
#[ignore = "long: processor time"]
fn an_older_backup_crosses_new_shares_only_with_both_sets() {
    let mut site = Site::with_any_repository(1);
    let backup = site.turn_on("require");
    let mut kept = site.create_keys(1);
    site.wait_until_saved();
    let old_shares = site.deal("second");
    site.wait_until_saved();
    kept.extend(site.create_keys(1));
    site.wait_until_saved();
    site.destroy();

    let dry_run = site.call(&format!(
        "backup restore {} --dry-run --backup {backup} {old_shares}",
        site.location
    ));
    assert!(dry_run["journal"]["replay"]["gap"].as_str().unwrap().contains("generation 2"));
    let flags = format!("--backup {backup} {old_shares}");
    let report = site.restore(&Vec::from_iter(flags.split(' ')));
    assert!(report["journal"]["replay"]["gap"].is_null(), "{report}");
    assert_eq!(site.states(&kept), ["Enabled"]);
    site.assert_decrypts(&kept);
}

#[test]
#[ignore = "long: a further fault"]
fn changes_that_a_restart_takes_from_the_buffer_get_a_healing_backup() {
    let mut site = Site::with_folder(1, &["--snapshot-entries", "20"]);
    let first = site.turn_on("follow");
    let away = site.path("away");
    fs::rename(&site.location, &away).unwrap();
    let kept = site.create_keys(2);
    (0..60).for_each(|_| drop(site.encrypt_again(&kept)));
    site.cluster.kill("n1");
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    assert_eq!(site.call("backup journal status")["all_saved"], false);
    fs::rename(&away, &site.location).unwrap();
    site.wait_until_saved();

    // The healing backup does not displace the first one.
    let created = site.call(&format!("backup create --to {} --keep 2", site.location));
    assert_eq!(backups(&site), 3, "{created}");
    site.destroy();
    let dry_run = format!("backup restore {} --dry-run --backup {first}", site.location);
    let journal = &json(&mut site.with_shares(&dry_run)).unwrap()["journal"];
    assert!(journal["replay"]["gap"].as_str().unwrap().contains("does not reach backup"));
    let salvaged =
        journal["keys"].as_array().unwrap().iter().map(|it| it["key_id"].as_str().unwrap());
    assert_eq!(
        BTreeSet::from_iter(salvaged),
        kept.iter().map(|it| it.key.rsplit('/').next().unwrap()).collect()
    );
    site.restore(&[]);
    assert_eq!(site.states(&kept), ["Enabled"]);

    // Objects that no backup leads to fail the verification, although each file is intact.
    site.wait_until_saved();
    site.call("backup journal set off");
    site.create_keys(1);
    let base = site.turn_on("require");
    site.create_keys(1);
    site.destroy();
    fs::remove_file(format!("{}/backups/{base}.manifest", site.location)).unwrap();
    let failure = json(&mut site.cluster.command(&format!("backup verify {}", site.location), &[]))
        .unwrap_err();
    assert!(failure.contains("No valid backup leads to"), "{failure}");
}
