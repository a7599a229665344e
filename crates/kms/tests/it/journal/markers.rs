//! The mode, and the life of a marker. `continuous.rs` has the markers of continuous backup.

use conclave_kms::journal::{JournalMode, OBJECT_KEYS_MAX, read_settings};
use conclave_kms::{KeySpec, KeyUsage};
use conclave_store::Outcome;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{create_alias, encrypt};
use crate::import_helpers::{AES, ImportParams, create_key, send};

#[test]
fn only_an_operator_sets_the_mode_and_only_at_the_level() {
    let mut service = Service::before(Feature::KeyJournal);
    let refusal = service.call("olga", set_mode("follow")).reply.unwrap_err();
    assert!(refusal.message().contains("the key journal needs feature level 11"), "{refusal}");
    service.call("olga", set_mode("off")).reply.unwrap();
    assert_eq!(Request::try_from(set_mode("on")).unwrap_err().name(), "ValidationException");
    service.raise_to(Feature::KeyJournal.level());
    service.start_journal("off");
    service.key("");
    assert_eq!(service.backlog(), [0, 0]);
    service.raise_to(Feature::LEVEL_MAX);
    assert!(service.call("ada", set_mode("follow")).reply.is_err());
    for (mode, starts) in [("follow", 1), ("follow", 1), ("require", 1), ("off", 1), ("require", 2)]
    {
        service.call("olga", set_mode(mode)).reply.unwrap();
        let settings = read_settings(&service.store).unwrap();
        assert_eq!((settings.mode, settings.starts), (JournalMode::parse(mode).unwrap(), starts));
    }
}

#[test]
fn a_policy_can_demand_approvals_for_a_change_of_the_mode() {
    let mut service = Service::new().with_journal("require");
    let deny = r#"{"Statement": {"Effect": "Deny", "Action": "conclave:SetBackupJournal",
        "Resource": "*", "Condition": {"NumericLessThan": {"conclave:Approvals": 1}}}}"#;
    let policies = [("p".to_owned(), deny.to_owned())].into();
    let role = v1::CreateRoleRequest { name: "careful".to_owned(), policies, ..Default::default() };
    service.call("olga", role).reply.unwrap();
    let roles = vec!["operator".to_owned(), "careful".to_owned()];
    let otto = v1::CreatePrincipalRequest { name: "otto".to_owned(), roles, ..Default::default() };
    service.call("olga", otto).reply.unwrap();
    let found: v1::GetAccessSettingsResponse =
        send(&mut service, "olga", v1::GetAccessSettingsRequest {}).unwrap();
    let approvers = vec!["aud".to_owned()];
    let settings = found.settings.map(|it| v1::AccessSettings {
        approvers,
        approval_threshold: 1,
        approval_lifetime_seconds: 3600,
        ..it
    });
    service.call("olga", v1::PutAccessSettingsRequest { settings }).reply.unwrap();

    let id = approval_id(service.call("otto", set_mode("follow")));
    service.sign_approval(&Signer::new("aud"), &id);
    assert!(service.call("otto", set_mode("off")).reply.is_err());
    service.call("otto", set_mode("follow")).reply.unwrap();
}

#[test]
fn each_way_to_new_material_marks_the_key_and_no_other_change_does() {
    let mut service = Service::at_level(KEYS_ONLY_LEVEL).with_journal("follow");
    let key = service.key("");
    assert_eq!(service.save_keys().len(), 1);
    let imported = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let params = ImportParams::new(&mut service, &imported, AES);
    let import_type = "NEW_KEY_MATERIAL".to_owned();
    let second = v1::ImportKeyMaterialRequest { import_type, ..params.request(&[2; 32]) };
    let delete =
        v1::DeleteImportedKeyMaterialRequest { key_id: imported.clone(), ..Default::default() };
    let rotation = v1::EnableKeyRotationRequest { key_id: key.clone(), ..Default::default() };
    let steps: [(&str, Result<Request, Refusal>, usize); 11] = [
        ("ivy", params.request(&[1; 32]).try_into(), 1),
        ("ivy", params.request(&[1; 32]).try_into(), 0),
        ("ada", delete.try_into(), 0),
        ("ivy", params.request(&[1; 32]).try_into(), 1),
        ("ivy", second.try_into(), 1),
        // Only the rotation gives imported material its number.
        ("ada", rotate(&imported).try_into(), 1),
        ("ada", rotate(&key).try_into(), 1),
        ("ada", disable(&key).try_into(), 0),
        ("ada", enable(&key).try_into(), 0),
        ("ada", create_alias("alias/a", &key).try_into(), 0),
        ("ada", rotation.try_into(), 0),
    ];
    for (step, (principal, request, marked)) in steps.into_iter().enumerate() {
        let caller = service.caller(principal);
        service.call_as(&caller, &request.unwrap()).reply.unwrap();
        assert_eq!(service.save_keys().len(), marked, "step {step}");
    }
    service.now_ms += 366 * 86_400_000;
    assert_eq!(service.run_due_actions(service.now_ms).len(), 1);
    assert_eq!(service.backlog(), [1, 0]);
}

#[test]
fn a_key_decided_before_the_start_of_the_journal_does_not_commit_unmarked() {
    at_each_level(|level| {
        let mut service = Service::at_level(level);
        let caller = service.caller("ada");
        let plan = service.decide(&caller, &v1::CreateKeyRequest::default().try_into().unwrap());
        assert!(plan.body.guards.keys().all(|record| record.kind() != Kind::Unsaved));
        service.start_journal(if is_continuous(&service.store) { "require" } else { "follow" });
        assert!(matches!(
            service.store.commit(plan.body, service.now_ms),
            Outcome::Conflict { .. }
        ));
    });
}

#[test]
fn a_rotation_during_a_save_keeps_the_marker_and_its_age() {
    let mut service = Service::at_level(KEYS_ONLY_LEVEL).with_journal("follow");
    let since_ms = service.now_ms;
    let rotated = service.key("");
    service.key("");
    let [save] = service.save_requests(&service.unsaved()).try_into().unwrap();
    let early = service.decide(&Caller::node("node-1"), &save);
    service.now_ms += 1_000;
    service.call("ada", rotate(&rotated)).reply.unwrap();
    assert!(matches!(service.store.commit(early.body, service.now_ms), Outcome::Conflict { .. }));
    service.as_node(&save).reply.unwrap();
    assert_eq!(service.store.list(Kind::Unsaved, None, 9), [record_of(Kind::Unsaved, &rotated)]);
    assert_eq!(read_backlog(&service.store).unwrap().oldest_ms, Some(since_ms));
}

#[test]
fn a_deposed_leader_confirms_no_object() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("require");
        service.key("");
        service.save_keys();
        service.key("");
        let object = record::ConfirmedObject { name: "keys/late".to_owned(), ..Default::default() };
        let [late] =
            service.unsaved().save_requests(&object, &Default::default()).try_into().unwrap();
        assert_eq!(service.as_node(&late).reply.unwrap_err(), Refusal::Conflict);
        assert_eq!(service.backlog(), [1, 1]);
    });
}

#[test]
fn a_burst_is_saved_in_pages_and_in_txns_that_fit() {
    let mut service = Service::at_level(KEYS_ONLY_LEVEL).with_journal("require");
    for number in 0..OBJECT_KEYS_MAX + 1 {
        let caller = service.caller("ada");
        let request =
            v1::CreateKeyRequest { multi_region: number % 100 == 0, ..Default::default() };
        // Avoids a copy of the growing store for each decision.
        let mut store = std::mem::replace(&mut service.store, MemoryStore::new([0; 16]));
        let plan = service.decide_over(&store, &caller, &request.try_into().unwrap());
        assert!(matches!(store.commit(plan.body, service.now_ms), Outcome::Committed(_)));
        service.store = store;
        if number == 60 {
            service.call("olga", set_mode("follow")).reply.unwrap();
        }
    }
    let first = read_unsaved(&service.store, None, 1).unwrap();
    let rest = read_unsaved(&service.store, first.next.as_ref(), usize::MAX).unwrap();
    assert_eq!([first.entries.len(), rest.entries.len()], [1, OBJECT_KEYS_MAX]);
    assert!(!rest.entries.contains(&first.entries[0]));
    assert_eq!(service.backlog(), [1_001, 61]);
    assert_eq!([service.save_keys().len(), service.save_keys().len()], [OBJECT_KEYS_MAX, 1]);
    assert_eq!(service.backlog(), [0, 0]);
}

#[test]
fn the_marker_of_a_destroyed_key_ends_without_an_entry() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("require");
        let key_id = service.key("");
        let deletion = v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: Some(7) };
        service.call("ada", deletion).reply.unwrap();
        service.now_ms += 7 * 86_400_000;
        service.run_due_actions(service.now_ms);
        assert_eq!(service.backlog(), [1, 1]);
        assert!(service.save_keys().is_empty());
        assert_eq!(service.backlog(), [0, 0]);
    });
}

#[test]
fn an_encrypt_has_the_same_guards_in_every_mode() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("off");
        let key = service.key("");
        let guards = ["off", "follow", "require"].map(|mode| {
            service.call("olga", set_mode(mode)).reply.unwrap();
            let caller = service.caller("uma");
            let body = service.decide(&caller, &encrypt(&key, b"x").try_into().unwrap()).body;
            assert!(body.writes.is_empty());
            body.guards
        });
        assert!(guards.iter().all(|it| *it == guards[0]));
        assert!(guards[0].keys().all(|it| ![Kind::Backups, Kind::Unsaved].contains(&it.kind())));
    });
}
