//! No audit file is needed to restore the keys.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::harness::files::{flip_bit, read_tree};
use crate::harness::journal::Site;
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries};
use crate::harness::{LONG, json, run, wait_for};

/// Loses the cluster, damages each copy of the oldest audit file, and restores. Returns the number
/// of lost entries, and the size of the backup's log.
fn restore_despite(site: &mut Site, damage: fn(&Path)) -> (u64, u64) {
    let mut kept = site.create_keys(1);
    site.turn_on("require");
    kept.extend(site.create_keys(1));
    site.destroy();
    let files = read_tree(&Path::new(&site.location).join("audit")).into_keys();
    files.filter(|it| it.to_str().unwrap().contains("/00000001-")).for_each(|it| damage(&it));

    let refusal = site.restore_command(&[]).output().unwrap();
    assert_eq!(refusal.status.code(), Some(5));
    let report = site.restore(&["--accept-audit-loss"]);
    site.assert_decrypts(&kept);
    let end = report["lost_audit"]["end"].as_u64().unwrap();
    let refusal = String::from_utf8(refusal.stderr).unwrap();
    assert!(refusal.contains(&format!("without the audit entries 0 to {}.", end - 1)), "{refusal}");

    let verified =
        wait_for("the log", LONG, || json(&mut site.cluster.command("audit verify", &[])).ok());
    assert_eq!(verified["first"], end);
    let recovery = Value::from(site.audited("RecoverDomain")).to_string();
    assert!(recovery.contains(&format!(r#""lostAuditEnd","value":"{end}""#)), "{recovery}");
    (end, report["backup"]["audit_size"].as_u64().unwrap())
}

#[test]
fn without_its_only_audit_file_a_domain_returns_grows_and_is_restored_again() {
    let mut site = Site::with_folder(1, &[]);
    let (lost, size) = restore_despite(&mut site, flip_bit);
    assert_eq!(lost, size);

    site.cluster.kill("n1");
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    site.cluster.add_spare_node("n2");
    run(&mut site.cluster.add_command(&["n2"]));
    site.members.push("n2".to_owned());
    let later = site.create_keys(1);
    site.destroy();
    assert_eq!(site.restore(&[])["lost_audit"], Value::Null);
    site.assert_decrypts(&later);
}

#[test]
#[ignore = "long: sustained load"]
fn the_entries_after_a_missing_audit_file_are_kept() {
    let mut site = Site::with_folder(1, &[]);
    add_large_entries(&site.cluster, &site.create_keys(1)[0].key, &["n1"], SEGMENT_ENTRIES);
    let (lost, size) = restore_despite(&mut site, |file| fs::remove_file(file).unwrap());
    assert!((SEGMENT_ENTRIES / 2..size).contains(&lost), "{lost} of {size}");
}

#[test]
#[ignore = "long: sustained load"]
fn a_disk_with_a_damaged_audit_file_recovers_its_keys() {
    let mut site = Site::with_folder(1, &[]);
    // A fast node could otherwise make it after this test's backup, and so write a newer snapshot.
    wait_for("the first scheduled backup", LONG, || {
        site.cluster.log_of("n1").find("backup written and verified")
    });
    let mut kept = site.create_keys(1);
    add_large_entries(&site.cluster, &kept[0].key, &["n1"], SEGMENT_ENTRIES);
    // A backup makes the node write a snapshot, so the Raft log does not bring these entries back.
    let size =
        site.call(&format!("backup create --to {}", site.location))["audit_size"].as_u64().unwrap();
    kept.extend(site.create_keys(1));
    let node = site.cluster.node("n1").clone();
    wait_for("the boundaries", LONG, || {
        let mut dirs = fs::read_dir(node.data_dir.join("domains")).unwrap();
        dirs.any(|dir| dir.unwrap().path().join("audit-boundaries").exists()).then_some(())
    });
    site.kill("n1");
    let disk = site.path("disk");
    fs::rename(&node.data_dir, &disk).unwrap();
    let files = read_tree(&disk).into_keys().filter(|it| it.parent().unwrap().ends_with("audit"));
    let [older, newer] = Vec::from_iter(files).try_into().unwrap();
    for (file, expected) in [(older, SEGMENT_ENTRIES / 2..size), (newer, size..size + 1)] {
        flip_bit(&file);
        let mut begin = site.with_shares("recover begin --yes");
        begin.arg("--data-dir").arg(&disk).arg("--config").arg(&node.config);
        let refusal = String::from_utf8(begin.output().unwrap().stderr).unwrap();
        assert!(refusal.contains("--accept-audit-loss"), "{refusal}");
        let end =
            json(begin.arg("--accept-audit-loss")).unwrap()["lost_audit"]["end"].as_u64().unwrap();
        assert!(expected.contains(&end), "{end} of {size}");
        site.start_alone("n1");
        run(&mut site.with_shares("recover finish"));
        site.assert_decrypts(&kept);
        let verified =
            wait_for("the log", LONG, || json(&mut site.cluster.command("audit verify", &[])).ok());
        assert_eq!(verified["first"], end);
        site.destroy();
    }
}
