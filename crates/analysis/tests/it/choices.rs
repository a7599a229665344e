//! What a small site has chosen is stated, and what it has overlooked is a warning.

use conclave_analysis::health::{Observation, Report, Severity, find_choices, run_checks};
use conclave_proto::Feature;
use conclave_proto::v1::{
    BackupState, JournalStatus, NodeShareState, NodeShareStatus, NodeStatus, OperatorShareStatus,
    RestartReadiness, StatusResponse,
};

/// Key files, one proved share, the journal, and backups in a bucket.
fn small_site(names: &[&str]) -> StatusResponse {
    let node = |id: &&str| NodeStatus {
        id: (*id).to_owned(),
        zone: (*id).to_owned(),
        role: "voter".to_owned(),
        state: "open".to_owned(),
        seal: "file".to_owned(),
        version: "1.0.0".to_owned(),
        has_quorum: true,
        has_backup_schedule: true,
        ..NodeStatus::default()
    };
    let share = |id: &&str| NodeShareStatus {
        node: (*id).to_owned(),
        state: NodeShareState::Unwrapped.into(),
        checked_ms: 1,
    };
    let readiness = RestartReadiness {
        ways: vec!["hsm".to_owned(), "operators".to_owned(), "backup".to_owned()],
        operator_shares: vec![OperatorShareStatus {
            share: 1,
            proved_ms: 1,
            is_proved: true,
            ..Default::default()
        }],
        node_shares: names.iter().map(share).collect(),
        backup: BackupState::Fresh.into(),
        backup_ms: 1,
        journal: Some(JournalStatus { mode: "follow".to_owned(), ..JournalStatus::default() }),
        ..RestartReadiness::default()
    };
    StatusResponse {
        initialized: true,
        feature_level: Feature::LEVEL_MAX,
        nodes: names.iter().map(node).collect(),
        share_threshold: u32::try_from(names.len() / 2 + 1).unwrap(),
        operator_threshold: 1,
        operator_shares: 1,
        restart_readiness: Some(readiness),
        ..StatusResponse::default()
    }
}

fn report(status: StatusResponse) -> Report {
    let choices = find_choices(&status);
    let seen = Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
    Report { checks: run_checks(&seen), choices, ..Report::default() }
}

/// The codes of the problems, a slash, and those of the choices.
fn verdict(names: &[&str], change: fn(&mut StatusResponse)) -> String {
    let mut status = small_site(names);
    change(&mut status);
    let report = report(status);
    let problems: Vec<_> = report.problems().into_iter().map(|it| it.code).collect();
    let choices: Vec<_> = report.choices.iter().map(|it| it.code).collect();
    format!("{} / {}", problems.join(" "), choices.join(" "))
}

fn readiness(status: &mut StatusResponse) -> &mut RestartReadiness {
    status.restart_readiness.as_mut().unwrap()
}

fn turn_journal_off(status: &mut StatusResponse) {
    readiness(status).journal.as_mut().unwrap().mode = "off".to_owned();
}

#[test]
fn a_small_site_has_choices_and_no_problem() {
    assert_eq!(verdict(&["n1"], |_| {}), " / one-node seal-file one-share");
    assert_eq!(verdict(&["n1", "n2", "n3"], |_| {}), " / seal-file one-share");
    let with_operator_seal = verdict(&["n1"], |status| {
        status.nodes[0].seal = "operator".to_owned();
        readiness(status).single_losses = vec!["operator share 1".to_owned()];
    });
    assert_eq!(with_operator_seal, " / one-node one-share");
}

#[test]
fn the_seal_file_names_the_disks_that_reveal_all_keys() {
    let cost = |status: &StatusResponse| {
        find_choices(status).into_iter().find(|it| it.code == "seal-file").unwrap().message
    };
    assert!(cost(&small_site(&["n1"])).contains("one disk or image of n1"));
    let mut three = small_site(&["n1", "n2", "n3"]);
    three.nodes[2].seal = "pkcs11".to_owned();
    assert!(cost(&three).contains("any 2 disks or images of n1, n2,"));
    three.nodes[1].seal = "pkcs11".to_owned();
    assert!(cost(&three).contains("one of the 2 node shares"));
}

#[test]
fn a_backup_on_a_data_disk_is_a_warning_if_no_other_disk_has_the_keys() {
    let alone = verdict(&["n1"], |status| {
        readiness(status).backup_data_disks = vec!["n1".to_owned()];
        readiness(status).single_losses = vec!["node n1".to_owned()];
    });
    assert_eq!(alone, "backup-on-data-disk / one-node seal-file one-share");
    let of_three = verdict(&["n1", "n2", "n3"], |status| {
        readiness(status).backup_data_disks = vec!["n1".to_owned()];
    });
    assert_eq!(of_three, " / seal-file one-share backups-beside-data");
}

#[test]
fn a_missing_journal_is_a_warning_where_backups_have_a_schedule() {
    assert_eq!(verdict(&["n1"], turn_journal_off), "journal-off / one-node seal-file one-share");
    let by_hand = verdict(&["n1"], |status| {
        turn_journal_off(status);
        status.nodes[0].has_backup_schedule = false;
    });
    assert_eq!(by_hand, " / one-node seal-file one-share backups-by-hand");
}

#[test]
fn a_warning_that_only_upgraded_nodes_reveal_does_not_fail_the_upgrade() {
    let mut status = small_site(&["n1"]);
    turn_journal_off(&mut status);
    let mut report = report(status);
    report.compare_problems(&[]);
    assert_eq!(report.problems()[0].severity, Severity::Warning);
}
