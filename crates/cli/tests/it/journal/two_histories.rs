//! What the commands say while a repository or a domain has more than one history.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::harness::files::copy_tree;
use crate::harness::journal::Site;
use crate::harness::observer::{doctor, problems};
use crate::harness::{LONG, json, run, wait_for};

#[test]
fn a_restore_beside_a_serving_cluster_names_it() {
    let site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    let node = site.cluster.node("n1");
    let config = fs::read_to_string(&node.config).unwrap();
    let data_dir = config.lines().find(|line| line.starts_with("data_dir")).unwrap();
    let copy = node.config.with_file_name("copy.toml");
    fs::write(&copy, config.replace(data_dir, &format!("data_dir = {:?}", site.path("copy"))))
        .unwrap();
    let mut restore = site.with_shares(&format!("backup restore {} --yes", site.location));
    assert_eq!(json(restore.arg("--config").arg(&copy)).unwrap()["serving_members"], json!(["n1"]));
    site.create_keys(1);
}

#[test]
fn doctor_fails_while_the_repository_has_a_later_history() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    site.kill("n1");
    let (data_dir, original) = (site.cluster.node("n1").data_dir.clone(), site.path("original"));
    fs::rename(&data_dir, &original).unwrap();
    assert_eq!(site.restore(&[])["serving_members"], json!([]));
    site.wait_until_saved();
    site.destroy();
    fs::rename(&original, &data_dir).unwrap();
    site.start_alone("n1");
    site.cluster.unseal_all(&["n1"]);
    let report = wait_for("the finding", LONG, || {
        let output = site.cluster.command("doctor", &[]).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        (!output.status.success() && report.contains("backup-superseded")).then_some(report)
    });
    assert!(site.call("backup journal status")["restorable_until"].is_null(), "{report}");
}

#[test]
fn a_drill_says_that_its_copy_lacks_the_end_of_the_journal() {
    let site = Site::with_folder(1, &[]);
    site.call("key create --alias old");
    site.turn_on("follow");
    let copy = site.path("copy");
    copy_tree(Path::new(&site.location), &copy);
    site.create_keys(1);
    site.wait_until_saved();
    for (from, is_whole) in [(Path::new(&site.location), true), (&copy, false)] {
        let mut drill = site.with_shares("drill restore --key alias/old --check");
        let report = String::from_utf8(run(drill.arg("--from").arg(from))).unwrap();
        assert_eq!(!report.contains("which this location lacks"), is_whole, "{report}");
    }
}

#[test]
fn a_retry_after_a_replay_rotates_no_key_again() {
    let mut site = Site::with_folder(1, &[]);
    site.call("key create --alias k");
    site.turn_on("follow");
    site.call("key rotate k --request-id once");
    site.wait_until_saved();
    site.destroy();
    site.restore(&[]);
    site.call("key rotate k --request-id once");
    assert_eq!(site.call("key rotation list k")["versions"].as_array().unwrap().len(), 2);
}

#[test]
fn an_import_takes_two_sets_of_shares_of_one_generation() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    let until = site.mark_time();
    let folder = site.cluster.share_file(1).parent().unwrap().to_owned();
    let first = (folder, site.cluster.env()["CONCLAVE_DOMAIN"].clone());
    site.deal("undone");
    let key = site.create_keys(1);
    site.wait_until_saved();
    site.destroy();
    let (undone, _) = site.cluster.use_operator_shares(first);
    site.restore(&["--until", &until]);
    site.call("recover admit-clients");
    site.wait_until_saved();
    site.deal("present");
    let mut import = site.with_shares(&format!("backup import-keys {} --yes", site.location));
    for number in 1..=3 {
        import.arg("--share-file").arg(undone.join(format!("operator-share-{number}")));
    }
    run(&mut import);
    site.assert_decrypts(&key);
}

#[test]
fn a_backup_by_hand_may_replace_the_scheduled_one() {
    let mut site = Site::with_folder(1, &[]);
    let scheduled = site.turn_on("follow");
    site.create_keys(1);
    site.wait_until_saved();
    site.call(&format!("backup create --to {} --keep 1", site.location));
    assert!(!site.text(&format!("backup list {}", site.location)).contains(&scheduled));
    // A node checks its repository as soon as it is open.
    site.cluster.terminate("n1");
    site.start_alone("n1");
    site.cluster.unseal("n1");
    site.create_keys(1);
    site.wait_until_saved();
    let found = problems(&doctor(site.cluster.cli(), &[]).1);
    assert!(!found.iter().any(|it| it.starts_with("journal-")), "{found:?}");
}
