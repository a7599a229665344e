//! The answers about every action, so that a new row or another class shows its consequences.

use conclave_analysis::access::Model;
use conclave_analysis::change_list::{ChangeList, is_change};
use conclave_analysis::usage::{UnusualKind, unusual_use};
use conclave_audit::action::{AuditAction, Class};
use conclave_kms::stored_keys::StoredKeyId;
use conclave_proto::audit::Entry;
use conclave_test_domain::TestDomain;

use crate::common::*;
use crate::report::Inputs;

/// The counts and lists that take a success of `action`, and the chapters that name its caller.
fn answers(model: &Model, action: &str) -> String {
    let entry = Entry { action: action.to_owned(), ..decryption(7, "marked", "k", "10.0.0.1") };
    let by_node = Entry { principal: "node/n1".into(), resources: Vec::new(), ..entry.clone() };
    let week = (0..7).map(|day| decryption(day, "marked", "k", "10.0.0.1"));
    let busy = fold(&week.chain(vec![entry.clone(); 200]).collect::<Vec<_>>());
    let findings = unusual_use(&busy, START_MS, entry.time_ms).findings;
    let mut answers = vec![
        ("use", fold([&entry]).last_use(&key_arn("k")).is_some()),
        ("decryption", findings.iter().any(|it| it.kind == UnusualKind::DecryptionJump)),
        ("undone", is_change(&entry)),
        ("undone without a key or a person", is_change(&by_node)),
    ];
    for chapter in Inputs::new(model, &[entry]).evidence().chapters() {
        let mut cells = chapter.tables.iter().flat_map(|table| table.rows.iter().flatten());
        answers.push((chapter.title, cells.any(|cell| cell == "marked")));
    }
    let names: Vec<_> = answers.into_iter().filter(|(_, is_so)| *is_so).map(|it| it.0).collect();
    format!("{action}: {}", names.join(", ")).trim_end().to_owned()
}

#[test]
fn each_action_has_its_recorded_answers() {
    let model = read_model(&TestDomain::default());
    let known = AuditAction::ALL.iter().map(|action| action.name());
    let recorded: Vec<_> = include_str!("../golden/actions.txt").lines().collect();
    let found: Vec<_> =
        known.chain(["GetFromNewerVersion"]).map(|it| answers(&model, it)).collect();
    let news: Vec<_> = found.iter().filter(|line| !recorded.contains(&line.as_str())).collect();
    assert!(news.is_empty(), "golden/actions.txt lacks these answers: {news:#?}");
    assert_eq!(found.len(), recorded.len());
}

#[test]
fn the_undone_changes_leave_out_what_the_journal_brings_back() {
    let mut changes = ChangeList::default();
    for (time_ms, action, key) in [
        (1, "CreateKey", "saved"),
        (1, "CreateKey", "lost"),
        (2, "RotateKey", "saved"),
        (2, "DisableKey", "saved"),
        (3, "RotateKeyOnDemand", "saved"),
    ] {
        changes.add(&Entry { time_ms, ..event(0, action, &[&key_arn(key)], &[]) });
    }
    changes.drop_saved(&[("saved".to_owned(), [1, 2].into())].into());
    let text = changes.to_text();
    let left: Vec<_> = text.lines().filter_map(|line| line.split_once(" in total")).collect();
    let left: Vec<_> = left.into_iter().map(|(action, _)| action).collect();
    assert_eq!(left, ["CreateKey, 1", "DisableKey, 1", "RotateKeyOnDemand, 1"]);
    assert!(text.contains(&key_arn("lost")), "{text}");
}

#[test]
fn the_undone_changes_of_a_stored_key_begin_after_its_last_save() {
    let saved = StoredKeyId::new([1; 16]);
    let mut changes = ChangeList::default();
    for (time_ms, action, id) in [
        (1, "CreateStoredKey", saved),
        (1, "CreateStoredKey", StoredKeyId::new([2; 16])),
        (2, "UpdateStoredKey", saved),
        (3, "DestroyStoredKey", saved),
    ] {
        let id = id.to_string();
        let entry = event(0, action, &[&key_arn("k")], &[("StoredKeyId", id.as_str())]);
        changes.add(&Entry { time_ms, ..entry });
    }
    changes.drop_saved_stored_keys(&[(saved, 2)].into());
    let left: Vec<_> = changes.to_json().iter().map(|change| change["action"].clone()).collect();
    assert_eq!(left, ["CreateStoredKey", "DestroyStoredKey"]);
    assert!(changes.to_text().contains("StoredKeyId=0202"), "{}", changes.to_text());
}

#[test]
fn a_restore_names_the_consequence_of_each_undone_change_of_rights() {
    for action in AuditAction::ALL.iter().filter(|it| it.class() == Class::ChangesRights) {
        let mut changes = ChangeList::default();
        changes.add(&event(0, action.name(), &[], &[]));
        assert!(changes.to_text().contains(", 1 in total ("), "{}", changes.to_text());
    }
    assert!(!is_change(&event(0, "ArchiveAudit", &[], &[("step", "check")])));
}
