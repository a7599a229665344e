//! Restores on new machines, and a recovery. Neither has a cluster to ask for a certificate.

use std::fs;

use serde_json::{Value, json};

use super::{
    ENABLE, certify_node, configure_machine, delete_ca_key, enable_ca, path, request_node,
    serial_of, state_of, with_shares, with_some_shares,
};
use crate::certificates::nodes::{configure_ending, renewed_file, wait_expired, wait_successor};
use crate::harness::certificates::{assert_fails, succeed};
use crate::harness::{Cluster, LONG, json, run, wait_for};

/// Restores `backups` on the configured machine `m1`, and then switches `n1` off. Returns the report.
fn restore_on_m1(cluster: &mut Cluster, backups: &str) -> Value {
    let restore = format!("backup restore {backups} --config m1/conclave.toml --yes");
    let report = json(&mut with_shares(cluster, &restore)).unwrap();
    cluster.kill("n1");
    cluster.restart("m1");
    cluster.set_endpoints(&["m1"]);
    run(&mut with_shares(cluster, "recover finish"));
    report
}

#[test]
fn a_restore_records_the_certificate_that_its_backup_has_signed() {
    let mut cluster = Cluster::start(1);
    let issue = request_node(&cluster, "m1", "m1") + " --from backups";
    succeed(&cluster, "backup create --to backups");
    assert_fails(with_shares(&cluster, &issue), 1, "no issuing CA");
    enable_ca(&cluster);
    delete_ca_key(&cluster);
    succeed(&cluster, "key create --alias before");
    succeed(&cluster, "backup create --to backups");

    let for_client = "pki issue client m1 --dir pki --request m1/m1.csr --from backups";
    assert_fails(with_shares(&cluster, for_client), 2, "only the node");
    assert_fails(with_some_shares(&cluster, &issue, &[1, 2]), 1, "the threshold is 3");
    assert!(!path(&cluster, "m1/m1.pem").exists());
    let serial = serial_of(&json(&mut with_shares(&cluster, &issue)).unwrap());
    configure_machine(&mut cluster, "m1");

    let report = restore_on_m1(&mut cluster, "backups");
    assert_eq!(report["serving_members"], json!(["n1"]));
    succeed(&cluster, "key describe alias/before");
    assert_eq!(state_of(&cluster, &serial), "valid");
    let entries = succeed(&cluster, "audit list --action RecoverDomain").to_string();
    assert!(entries.contains("recordedSerials") && entries.contains(&serial), "{entries}");
}

#[test]
#[ignore = "long: a further fault"]
fn a_ca_from_the_key_journal_certifies_a_restore_which_then_grows_and_renews() {
    let storage = tempfile::tempdir().unwrap();
    let backups = storage.path().join("backups");
    let sections = storage.path().join("sections.toml");
    fs::write(&sections, format!("[backup]\nto = {backups:?}\n")).unwrap();
    let mut cluster = Cluster::start_with(1, &["--node-config", sections.to_str().unwrap()]);
    let wait_saved = |cluster: &Cluster| {
        wait_for("the key journal", LONG, || {
            (cluster.status()?["restart_readiness"]["journal"]["all_saved"] == true).then_some(())
        });
    };
    succeed(&cluster, "backup journal set follow");
    wait_saved(&cluster);
    run(&mut with_shares(&cluster, "domain set --regions local"));
    enable_ca(&cluster);
    delete_ca_key(&cluster);
    wait_saved(&cluster);

    let backups = backups.to_str().unwrap();
    let [first, second] =
        ["m1", "m2"].map(|id| format!("{} --from {backups}", request_node(&cluster, id, id)));
    let without_region = first.replace(" --region local", "");
    assert_fails(with_shares(&cluster, &without_region), 1, "with --region");
    let elsewhere = first.replace("--region local", "--region paris");
    assert_fails(with_shares(&cluster, &elsewhere), 0, "--add-region paris");
    for (id, issue) in [("m1", &first), ("m2", &second)] {
        run(&mut with_shares(&cluster, issue));
        configure_machine(&mut cluster, id);
    }
    restore_on_m1(&mut cluster, backups);

    // Only the node of the recovery gets a record.
    cluster.restart("m2");
    assert_fails(cluster.add_command(&["m2"]), 1, "has no record here");
    certify_node(&cluster, "m3", "m3");
    configure_machine(&mut cluster, "m3");
    cluster.restart("m3");
    run(&mut cluster.add_command(&["m3"]));

    // New terms make every node renew at once.
    run(&mut with_shares(&cluster, ENABLE));
    wait_for("the renewal", LONG, || renewed_file(&cluster, "m1").exists().then_some(()));
}

#[test]
#[ignore = "long: waits"]
fn a_survivor_keeps_its_renewed_certificate_once_the_configured_one_has_expired() {
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster);
    let configured = configure_ending(&cluster, "n1", 6);
    let renewed = wait_successor(&cluster, "n1", &configured);
    delete_ca_key(&cluster);
    wait_expired(&configured);
    cluster.terminate("n1");
    fs::rename(&cluster.node("n1").data_dir, path(&cluster, "old")).unwrap();

    let restore = "backup restore nowhere --config n1/conclave.toml --yes";
    assert_fails(with_shares(&cluster, restore), 1, "--region local --from BACKUPS");
    run(&mut with_shares(&cluster, "recover begin --data-dir old --config n1/conclave.toml --yes"));
    cluster.restart("n1");
    run(&mut with_shares(&cluster, "recover finish"));
    assert_eq!(state_of(&cluster, renewed.serial()), "valid");
}
