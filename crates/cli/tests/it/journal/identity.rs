//! Only the adopted repository counts: neither an empty mount point, nor a directory on each node.

use std::fs;

use crate::harness::journal::Site;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, json, wait_for};

#[test]
#[ignore = "long: a further fault"]
fn an_empty_mount_point_is_down_until_the_mount_returns_or_an_operator_adopts_it() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("require");
    let before = site.create_keys(1);
    let server = site.path("server");
    fs::rename(&site.location, &server).unwrap();
    fs::create_dir(&site.location).unwrap();
    assert_eq!(site.call("key create --alias waiting")["state"], "Creating");
    assert!(site.text("backup journal status").contains("lacks identity/"));

    // A start makes a backup due, which must not go into the mount point either.
    restart(&mut site.cluster);
    let findings =
        ["backup-failing n1", "journal-failing journal", "journal-repository-differs n1"];
    let wait_for_findings = |site: &Site, are_raised: bool| {
        wait_for("doctor to follow the mount", LONG, || {
            let found = problems(&doctor(site.cluster.cli(), &[]).1);
            findings.iter().all(|finding| found.contains(*finding) == are_raised).then_some(())
        });
    };
    wait_for_findings(&site, true);
    assert_eq!(fs::read_dir(&site.location).unwrap().count(), 0);
    fs::rename(&server, &site.location).unwrap();
    site.wait_until_saved();
    wait_for_findings(&site, false);

    // The file server is lost for good, and an operator adopts its successor.
    fs::rename(&site.location, &server).unwrap();
    let refusal = json(&mut site.cluster.command("backup journal set off --adopt", &[]));
    assert!(refusal.unwrap_err().contains("only the modes follow and require"));
    site.call("backup journal set require --adopt");
    assert!(site.audited("SetBackupJournal").last().unwrap().to_string().contains("Adopt"));
    site.wait_until_saved();
    let after = site.create_keys(1);
    site.destroy();
    site.restore(&[]);
    site.wait_until_saved();
    site.assert_decrypts(&[before, after].concat());

    // The restored domain knows which of the two is its repository.
    site.cluster.terminate("n1");
    fs::remove_dir_all(&site.location).unwrap();
    fs::rename(&server, &site.location).unwrap();
    site.cluster.restart("n1");
    site.cluster.open_all(&["n1"]);
    wait_for_findings(&site, true);
}

#[test]
fn separate_directories_do_not_get_the_mode_require_and_the_wrong_nodes_are_named() {
    let sections = tempfile::NamedTempFile::new().unwrap();
    fs::write(&sections, "[backup]\nto = \"backups\"\n").unwrap();
    let cluster = Cluster::start_with(3, &["--node-config", sections.path().to_str().unwrap()]);
    let call = |line: &str| json(&mut cluster.command(&format!("backup journal {line}"), &[]));
    for (mode, attempt) in
        [("off", "set require"), ("follow", "set require"), ("follow", "set require --adopt")]
    {
        call(&format!("set {mode}")).unwrap();
        let refusal = call(attempt).unwrap_err();
        assert!(refusal.contains("is not the repository"), "{refusal}");
        assert_eq!(refusal.contains("is not undone"), attempt.ends_with("--adopt"), "{refusal}");
        wait_for("the earlier mode", LONG, || (call("status").ok()?["mode"] == mode).then_some(()));
    }
    wait_for("findings on all nodes but the one with the repository", LONG, || {
        let status = call("status").ok()?;
        let (owner, _) = status["repository"].as_str()?.split_once(':')?;
        let found = problems(&status);
        let is_named = |id: &str| found.contains(&format!("journal-repository-differs {id}"));
        cluster.names().iter().all(|id| is_named(id) == (id != owner)).then_some(())
    });
}

#[cfg(feature = "s3")]
#[test]
fn an_emptied_bucket_is_down_until_its_objects_return() {
    let store = conclave_s3_mock::Store::start();
    let site = Site::with_bucket(1, &store);
    site.turn_on("follow");
    let objects = std::mem::take(&mut store.bucket().objects);
    site.create_keys(1);
    wait_for("the finding", LONG, || {
        site.text("backup journal status").contains("lacks identity/").then_some(())
    });
    assert_eq!(site.call("backup journal status")["waiting_keys"], 1);
    assert!(store.bucket().objects.is_empty());
    store.bucket().objects = objects;
    site.wait_until_saved();
}

fn restart(cluster: &mut Cluster) {
    cluster.terminate("n1");
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
}

#[test]
fn nodes_without_a_repository_do_not_get_the_mode_require() {
    let cluster = Cluster::start_with(1, &[]);
    let call = |line: &str| json(&mut cluster.command(&format!("backup journal {line}"), &[]));
    for mode in ["off", "follow"] {
        call(&format!("set {mode}")).unwrap();
        let refusal = call("set require").unwrap_err();
        assert!(refusal.contains("has no section [backup]"), "{refusal}");
        assert_eq!(call("status").unwrap()["mode"], mode);
    }
    assert!(call("status").unwrap()["problems"].to_string().contains("has no section [backup]"));
}

#[test]
fn the_restore_of_a_backup_from_another_place_reads_the_configured_journal_or_names_it() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("require");
    let manual = site.path("manual").display().to_string();
    site.call(&format!("backup create --to {manual}"));
    let unread = |location: &str| {
        let mut dry_run = site.with_shares(&format!("backup restore {location} --dry-run"));
        json(&mut dry_run).unwrap()["journal"]["unread_location"].as_str().map(str::to_owned)
    };
    assert_eq!(unread(&manual), Some(format!("n1:{}", site.location)));
    assert_eq!(unread(&site.location), None);

    let later = site.create_keys(1);
    site.destroy();
    site.location = manual;
    assert_eq!(site.restore(&[])["journal"]["new_keys"], 1);
    site.assert_decrypts(&later);
}
