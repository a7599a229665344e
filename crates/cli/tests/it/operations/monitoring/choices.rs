//! `doctor` on a single node with key files.

use std::fs;

use serde_json::json;

use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, run, wait_for};

#[test]
fn a_backup_beside_the_only_data_directory_is_no_way_back_from_its_loss() {
    let sections = tempfile::NamedTempFile::new().unwrap();
    fs::write(&sections, "[backup]\nto = 'backups'\n").unwrap();
    let flags = ["--seal", "file", "--node-config", sections.path().to_str().unwrap()];
    let cluster = Cluster::start_with(1, &flags);
    for share in 1..=5 {
        run(&mut cluster.command("operator prove", &[share]));
    }
    let wait_for_warning = || {
        wait_for("the warning", LONG, || {
            let (code, report) = doctor(cluster.cli(), &["--strict"]);
            problems(&report).contains("backup-on-data-disk n1").then_some((code, report))
        })
    };
    let (code, report) = wait_for_warning();
    assert_eq!(code, 1);
    assert!(problems(&report).contains("journal-off"), "{report}");
    assert_eq!(report["restart_readiness"]["single_losses"], json!(["node n1"]));
    let choices = report["choices"].as_array().unwrap().iter();
    assert_eq!(
        choices.map(|it| it["code"].as_str().unwrap()).collect::<Vec<_>>(),
        ["one-node", "seal-file"]
    );

    // A backup by hand to the same disk is no better.
    run(cluster.cli().args(["backup", "create", "--to"]).arg(cluster.dir.path().join("by-hand")));
    wait_for_warning();
    let text = String::from_utf8(cluster.cli().arg("doctor").output().unwrap().stdout).unwrap();
    assert!(text.contains("choice: one node cannot notice a rolled-back disk"), "{text}");
    assert!(text.contains("NOT after the loss of node n1"), "{text}");
}
