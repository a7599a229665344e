//! The journal saves every change of a stored key, and a restore brings its newest state back.

use conclave_input::time::DAY_MS;
use conclave_kms::journal::{
    LostName, RestoreEffect, RestoreStoredKey, SavedStoredKey, StoredKeyPreview, StoredKeySummary,
    entry_key, entry_stored_key, reencrypt_entry,
};
use conclave_kms::stored_keys::StoredKeyId;
use conclave_proto::record::StoredKeyState;
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_store::public;

use super::require::is_waiting;
use super::*;
use crate::account_admin::{TEAM, add_operator, add_staffed_account};
use crate::common::{caller, created};
use crate::replication::world::schedule_deletion;
use crate::stored_keys::fixtures::*;

/// A domain with the keeper, and the id of a saved key.
fn with_parent(level: u32, mode: &str) -> (Service, String) {
    let mut service = Service::at_level(level).with_journal(mode).with_keeper();
    let parent = service.key("");
    service.save_keys();
    (service, parent)
}

fn parse_id(text: &str) -> StoredKeyId {
    StoredKeyId::parse(text).unwrap()
}

fn stored_requests(
    service: &Service,
    entries: &[JournalEntry],
    only_adds: bool,
) -> Vec<RestoreStoredKey> {
    let mut by_id: BTreeMap<StoredKeyId, Vec<SavedStoredKey>> = BTreeMap::new();
    for entry in entries {
        if let Some(id) = entry_stored_key(entry) {
            by_id
                .entry(id)
                .or_default()
                .push(SavedStoredKey::decrypt(entry, &service.keyring).unwrap());
        }
    }
    by_id
        .into_values()
        .map(|saved| RestoreStoredKey::new(saved).unwrap().only_adding(only_adds))
        .collect()
}

/// Returns to `backup` and adds `entries`, as the server does. Checks that the statement has the right
/// counts, and that neither the order of the stored keys nor a repetition changes the result.
#[track_caller]
fn restore(
    service: &mut Service,
    backup: &MemoryStore,
    entries: &[JournalEntry],
) -> StoredKeySummary {
    restore_adding(service, backup, entries, is_continuous(backup))
}

#[track_caller]
fn restore_adding(
    service: &mut Service,
    backup: &MemoryStore,
    entries: &[JournalEntry],
    only_adds: bool,
) -> StoredKeySummary {
    service.store = backup.clone();
    let backup_ms = service.now_ms;
    service.now_ms += 1_000;
    let Service { keyring, entropy, .. } = service;
    let staged = entries.iter().map(|it| reencrypt_entry(it, keyring, keyring, entropy).unwrap());
    let staged: Vec<_> = staged.collect();
    let keys: Vec<_> = staged.iter().filter(|it| entry_key(it).is_some()).cloned().collect();
    let mut preview = StoredKeyPreview::new(
        backup,
        &service.keyring,
        stored_requests(service, &staged, only_adds),
    );
    for key in service.restore_requests(&keys) {
        preview.add_key(&key, None).unwrap();
    }
    let summary = preview.finish(backup_ms).unwrap();

    service.restore_keys(backup, &keys);
    let with_keys = service.store.clone();
    let mut outcomes = Vec::new();
    for is_reversed in [false, true] {
        service.store = with_keys.clone();
        let effects =
            commit_all(service, stored_requests(service, &staged, only_adds), is_reversed);
        let count = |wanted| effects.iter().filter(|effect| **effect == wanted).count();
        let created = count(Some(RestoreEffect::Created));
        assert_eq!((created, count(None)), (summary.created, summary.skipped.len()));
        let first = read_records(service);
        service.now_ms += 1;
        commit_all(service, stored_requests(service, &staged, only_adds), is_reversed);
        service.now_ms -= 1;
        assert!(first == read_records(service), "a repetition has changed a record");
        outcomes.push(first);
    }
    assert!(outcomes[0] == outcomes[1], "the order has changed a record");
    summary
}

/// The effect of each request, or `None` if it has skipped something.
fn commit_all(
    service: &mut Service,
    mut requests: Vec<RestoreStoredKey>,
    is_reversed: bool,
) -> Vec<Option<RestoreEffect>> {
    if is_reversed {
        requests.reverse();
    }
    let commit = |request: RestoreStoredKey| match service.as_node(&request.into()).reply {
        Ok(Response::RestoredStoredKey { effect, has_other_value: false }) => Some(effect),
        _ => None,
    };
    requests.into_iter().map(commit).collect()
}

fn read_records(service: &Service) -> Vec<(RecordId, Vec<u8>)> {
    let kinds = [Kind::StoredKey, Kind::StoredKeyName, Kind::ScheduledAction];
    let records = kinds.into_iter().flat_map(|kind| service.store.list(kind, None, usize::MAX));
    let read = |record| {
        let blob = service.store.blob(&record).unwrap().unwrap();
        (record, service.keyring.decrypt_record(&record, &blob).unwrap().expose().to_vec())
    };
    records.map(read).collect()
}

#[test]
fn every_change_sets_the_marker_and_no_read_does() {
    let (mut service, parent) = with_parent(KEYS_ONLY_LEVEL, "follow");
    let before = public::NEWEST_KEY_VERSION.read(&service.store).unwrap();
    let id = service.store_key(create(&parent, "a"));
    assert!(public::NEWEST_KEY_VERSION.read(&service.store).unwrap() > before);
    assert_eq!(service.backlog(), [1, 0]);

    // A change between the writing of an object and its confirmation keeps the marker.
    let requests = service.save_requests(&service.unsaved());
    service.must(KEEPER, rename(&parent, &id, "a", "b"));
    requests.iter().for_each(|request| assert_eq!(service.as_node(request).verdict(), "ok"));
    let changes: [Result<Request, Refusal>; 4] = [
        move_to(&parent, &id, StoredKeyState::Compromised).try_into(),
        update(&parent, &id, Change::AddAttribute(attribute("group", 0, "x"))).try_into(),
        destroy(&parent, &id).try_into(),
        undelete(&parent, &id, None).try_into(),
    ];
    for change in changes {
        assert_eq!((service.save_keys().len(), service.backlog()), (1, [0, 0]));
        let caller = service.caller(KEEPER);
        service.call_as(&caller, &change.unwrap()).reply.unwrap();
    }
    assert_eq!(service.save_keys().len(), 1);
    service.value_of(&parent, &id);
    service.must(KEEPER, list(&parent));
    assert_eq!(service.backlog(), [0, 0]);
}

#[test]
fn under_require_a_value_is_unreadable_until_it_is_saved_or_the_mode_is_lowered() {
    at_each_level(|level| {
        for lowers_mode in [false, true] {
            let (mut service, parent) = with_parent(level, "require");
            let old = service.store_key(create(&parent, "old"));
            service.save_keys();
            let given = v1::CreateStoredKeyRequest { value: vec![7; 32], ..create(&parent, "") };
            let request = given.try_into().unwrap();
            let first: v1::CreateStoredKeyResponse =
                service.call_as(&caller(KEEPER, "once"), &request).response();
            let id = first.stored_key_id;
            let mut retried = service.call_as(&caller(KEEPER, "once"), &request).reply.unwrap();
            assert!(first.unsaved && is_waiting(&mut service, &mut retried));
            service.must(KEEPER, rename(&parent, &id, "", "new"));
            service.must(KEEPER, rename(&parent, &old, "old", "older"));
            let marked = if is_continuous(&service.store) { 1 } else { 2 };
            assert_eq!(service.backlog(), [marked, 1]);
            let refused = service.call(KEEPER, get(&parent, &id));
            assert_eq!(refused.verdict(), "KMSInvalidStateException key-unsaved");
            assert_eq!(service.value_of(&parent, &old).len(), 32);

            if lowers_mode {
                service.must("olga", set_mode("follow"));
                service.release_keys();
            } else {
                service.save_keys();
            }
            assert!(!is_waiting(&mut service, &mut retried));
            assert!(!v1::CreateStoredKeyResponse::try_from(retried).unwrap().unsaved);
            assert_eq!(service.value_of(&parent, &id), [7; 32]);
            assert_eq!(service.backlog(), [if lowers_mode { marked } else { 0 }, 0]);
        }
    });
}

#[test]
fn a_restore_brings_back_values_under_a_new_parent_and_under_a_new_version() {
    at_each_level(|level| {
        for mode in ["follow", "require"] {
            let (mut service, old) = with_parent(level, mode);
            let backup = service.store.clone();
            let new = service.key("");
            service.must("ada", rotate(&old));
            let mut entries = service.save_keys();
            let ids = [&old, &new].map(|parent| service.store_key(create(parent, "disk")));
            let unconfirmed = service.store.clone();
            let last = service.save_keys();
            entries.extend(last.clone());
            let values = [service.value_of(&old, &ids[0]), service.value_of(&new, &ids[1])];

            let summary = restore(&mut service, &backup, &entries);
            assert_eq!((summary.created, summary.unreadable.len()), (2, 0));
            assert_eq!(service.call(KEEPER, get(&new, &ids[1])).verdict(), "DisabledException");
            service.must("ada", enable(&new));
            assert_eq!([service.value_of(&old, &ids[0]), service.value_of(&new, &ids[1])], values);
            assert_eq!(service.stored_ids(locate(&new, "disk")), [ids[1].as_str()]);
            let marker = RecordId::new(Kind::Unsaved, *parse_id(&ids[0]).bytes());
            assert_eq!(service.store.digest(&marker).is_some(), !is_continuous(&backup));

            // A backup from before the confirmation has the values as unreadable.
            let summary = restore(&mut service, &unconfirmed, &last);
            if is_continuous(&unconfirmed) {
                assert_eq!(summary.changed, 0);
                service.as_node(&Request::release_saved_key(marker)).reply.unwrap();
            } else {
                assert_eq!(summary.changed, if mode == "require" { 2 } else { 0 });
            }
            assert_eq!(service.value_of(&old, &ids[0]), values[0]);
        }
    });
}

#[test]
fn no_object_has_a_value_without_the_unsaved_version_of_its_parent() {
    let (mut service, parent) = with_parent(KEYS_ONLY_LEVEL, "follow");
    service.must("ada", rotate(&parent));
    service.store_key(create(&parent, ""));
    let first = read_unsaved(&service.store, None, 1).unwrap();
    let second = read_unsaved(&service.store, first.next.as_ref(), 1).unwrap();
    let mut sizes = [first.entries.len(), second.entries.len()];
    sizes.sort_unstable();
    assert_eq!(sizes, [1, 2]);
    assert_eq!(service.save_keys().len(), 2);
}

#[test]
fn names_states_and_attributes_come_back_as_they_were_last_saved() {
    let (mut service, parent) = with_parent(KEYS_ONLY_LEVEL, "follow");
    let [a, b, gone] = ["a", "b", "disk"].map(|name| service.store_key(create(&parent, name)));
    let mut entries = service.save_keys();
    let backup = service.store.clone();
    service.now_ms += 1_000;
    for change in [
        rename(&parent, &a, "a", ""),
        rename(&parent, &b, "b", "a"),
        rename(&parent, &a, "", "b"),
        move_to(&parent, &a, StoredKeyState::Active),
        update(&parent, &b, Change::AddAttribute(attribute("group", 0, "x"))),
    ] {
        service.must(KEEPER, change);
        entries.extend(service.save_keys());
    }
    service.must(KEEPER, destroy(&parent, &gone));
    let successor = service.store_key(create(&parent, "disk"));
    entries.extend(service.save_keys());
    let live = [&a, &b, &successor].map(|id| service.stored_metadata(&parent, id));

    service.now_ms += 40 * DAY_MS;
    let summary = restore(&mut service, &backup, &entries);
    assert_eq!((summary.created, summary.changed, summary.lost_names.len()), (1, 3, 0));
    assert_eq!([&a, &b, &successor].map(|id| service.stored_metadata(&parent, id)), live);
    for (name, id) in [("b", &a), ("a", &b), ("disk", &successor)] {
        assert_eq!(service.stored_ids(locate(&parent, name)), [id.as_str()]);
    }
    assert_eq!(
        service.stored_metadata(&parent, &gone).deletion_date_ms,
        service.now_ms + 30 * DAY_MS
    );

    // A second destruction does not inherit the date of the first.
    let backup = service.store.clone();
    service.now_ms += 20 * DAY_MS;
    service.must(KEEPER, undelete(&parent, &gone, Some("")));
    service.must(KEEPER, destroy(&parent, &gone));
    let entries = service.save_keys();
    restore(&mut service, &backup, &entries);
    let deletion_ms = service.stored_metadata(&parent, &gone).deletion_date_ms;
    assert_eq!(deletion_ms, service.now_ms + 30 * DAY_MS);
}

#[test]
fn of_two_histories_one_stored_key_gets_a_name_and_no_value_changes() {
    at_each_level(|level| {
        let (mut service, parent) = with_parent(level, "follow");
        let common = service.store_key(create(&parent, ""));
        service.save_keys();
        let start = service.store.clone();
        let repeated = create(&parent, "").try_into().unwrap();
        let mut live_through = |state| {
            service.store = start.clone();
            service.now_ms += 1_000;
            let named = service.store_key(create(&parent, "disk"));
            service.must(KEEPER, move_to(&parent, &common, state));
            let same: v1::CreateStoredKeyResponse =
                service.call_as(&caller(KEEPER, "repeated"), &repeated).response();
            let value = service.value_of(&parent, &same.stored_key_id);
            let entries = service.save_keys();
            History {
                named,
                state,
                same: same.stored_key_id,
                value,
                entries,
                store: service.store.clone(),
            }
        };
        let older = live_through(StoredKeyState::Compromised);
        let newer = live_through(StoredKeyState::Active);
        for (own, other) in [(&older, &newer), (&newer, &older)] {
            // With continuous backup, a salvage changes no name and no state of the source.
            let (winner, loser, state) = match is_continuous(&own.store) {
                true => (own, other, own.state),
                false => (&newer, &older, StoredKeyState::Compromised),
            };
            let lost = LostName {
                name: "disk".to_owned(),
                loser: parse_id(&loser.named),
                winner: parse_id(&winner.named),
            };
            let summary = restore(&mut service, &own.store, &other.entries);
            assert_eq!(summary.lost_names, [lost]);
            assert_eq!(service.stored_ids(locate(&parent, "disk")), [winner.named.as_str()]);
            assert_eq!(service.stored_metadata(&parent, &loser.named).name, "");
            assert_eq!(service.value_of(&parent, &loser.named).len(), 32);
            assert!(summary.skipped.keys().eq(&[parse_id(&own.same)]));
            assert_eq!(service.value_of(&parent, &own.same), own.value);
            assert_eq!(service.stored_metadata(&parent, &common).state(), state);
        }
    });
}

/// What a domain has done after a common start.
struct History {
    /// The stored key with the name `disk`.
    named: String,
    /// Of the stored key from before the start.
    state: StoredKeyState,
    /// The stored key from a request that both histories have had, and its value.
    same: String,
    value: Vec<u8>,
    entries: Vec<JournalEntry>,
    store: MemoryStore,
}

#[test]
fn the_statement_names_what_a_lost_object_or_a_destroyed_parent_leaves() {
    at_each_level(|level| {
        let (mut service, rotated) = with_parent(level, "follow");
        let doomed = service.key("");
        service.save_keys();
        let start = service.store.clone();
        service.must("ada", schedule_deletion(&doomed));
        service.now_ms += 7 * DAY_MS;
        service.run_due_actions(service.now_ms);
        let backup = std::mem::replace(&mut service.store, start);

        let missing = service.key("");
        service.must("ada", rotate(&rotated));
        // This object gets lost.
        service.save_keys();
        let [unreadable, orphan, _] =
            [&rotated, &missing, &doomed].map(|parent| service.store_key(create(parent, "disk")));
        let entries = service.save_keys();
        let summary = restore(&mut service, &backup, &entries);
        assert_eq!((summary.created, &summary.unreadable[..]), (1, &[parse_id(&unreadable)][..]));
        assert!(summary.skipped[&parse_id(&orphan)].contains(&missing));
        // A client must not take the stored key for missing.
        assert_eq!(service.stored_ids(locate(&rotated, "disk")), [unreadable.as_str()]);
        let refused = service.call(KEEPER, get(&rotated, &unreadable));
        assert_eq!(refused.verdict(), "KMSInvalidStateException");
    });
}

/// Only an object of an abandoned history can be that old, because a backup covers its own.
#[test]
fn the_statement_names_a_deleted_stored_key_that_an_old_object_brings_back() {
    at_each_level(|level| {
        let (mut service, parent) = with_parent(level, "follow");
        let [deleted, kept] = ["a", "b"].map(|name| service.store_key(create(&parent, name)));
        let mut entries = service.save_keys();
        service.must(KEEPER, destroy(&parent, &deleted));
        let destruction = service.save_keys();
        service.now_ms += 30 * DAY_MS;
        service.run_due_actions(service.now_ms);
        let backup = service.store.clone();
        service.store_key(create(&parent, "c"));
        entries.extend(service.save_keys());

        let summary = restore(&mut service, &backup, &entries);
        assert_eq!((summary.created, summary.maybe_deleted), (2, vec![parse_id(&deleted)]));
        assert_eq!(service.stored_ids(locate(&parent, "b")), [kept]);

        // With its destruction, it stays hidden from clients.
        entries.extend(destruction);
        assert!(restore(&mut service, &backup, &entries).maybe_deleted.is_empty());
        assert!(service.stored_ids(locate(&parent, "a")).is_empty());
    });
}

#[test]
fn a_stored_key_comes_back_into_an_account_that_the_backup_lacks() {
    at_each_level(|level| {
        let (mut service, _) = with_parent(level, "follow");
        let backup = service.store.clone();
        add_staffed_account(&mut service, "team", TEAM);
        service.add_role_holder("team.olga", "team.keeper", &allow_stored_keys());
        let parent = created(service.call("team.ada", v1::CreateKeyRequest::default())).arn;
        let request = v1::CreateStoredKeyRequest { value: vec![7; 32], ..create(&parent, "disk") };
        let stored: v1::CreateStoredKeyResponse = service.call("team.keeper", request).response();
        let entries = service.save_keys();
        assert_eq!(restore(&mut service, &backup, &entries).created, 1);

        service.must("olga", add_operator("team", "team.new"));
        let everything =
            serde_json::json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" });
        service.add_role_holder("team.new", "team.all", &everything);
        service.must("team.all", enable(&parent));
        let read = get(&parent, &stored.stored_key_id);
        assert_eq!(service.call(KEEPER, read.clone()).verdict(), "NotFoundException unknown-key");
        let got: v1::GetStoredKeyResponse = service.call("team.all", read).response();
        assert_eq!(got.value, [7; 32]);
    });
}

#[test]
fn salvage_keeps_an_external_id_and_a_reactivation_but_no_reactivation_outranks_a_compromise() {
    let (mut service, parent) = with_parent(Feature::LEVEL_MAX, "follow");
    let empty = service.store.clone();
    let id =
        service.store_key(v1::CreateStoredKeyRequest { activate: true, ..import(&parent, "7") });
    let record = RecordId::new(Kind::StoredKey, *parse_id(&id).bytes());
    let saved = |service: &Service| salvage_entry(&service.store, record).unwrap();
    service.must(KEEPER, move_to(&parent, &id, StoredKeyState::Deactivated));
    let deactivated = service.store.clone();
    let mut entries = vec![saved(&service)];
    service.must(KEEPER, reactivate(&parent, &id));
    entries.push(saved(&service));
    service.store = deactivated.clone();
    service.must(KEEPER, move_to(&parent, &id, StoredKeyState::Compromised));
    let compromised = service.store.clone();
    for (backup, state) in [
        (empty, StoredKeyState::Active),
        (deactivated, StoredKeyState::Active),
        (compromised, StoredKeyState::Compromised),
    ] {
        restore_adding(&mut service, &backup, &entries, false);
        assert_eq!(service.stored_metadata(&parent, "7").state(), state);
    }
}
