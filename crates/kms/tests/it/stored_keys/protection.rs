//! A stored key may be in use although nobody reads it.

use super::*;
use crate::replication::world::schedule_deletion;

#[test]
fn a_parent_is_in_use_until_its_last_stored_key_is_deleted() {
    let mut service = Service::with_default_settings().with_keeper();
    let [parent, idle] = ["", ""].map(|alias| service.key(alias));
    let id = service.store_key(create(&parent, ""));
    service.now_ms += 400 * DAY_MS;

    let unused_since_ms = Some(service.now_ms - DAY_MS);
    let found: v1::SearchKeysResponse = service
        .call("ada", v1::SearchKeysRequest { unused_since_ms, ..Default::default() })
        .response();
    assert_eq!(Vec::from_iter(found.keys.into_iter().map(|key| key.key_id)), [idle]);
    let described: v1::DescribeKeyResponse = service
        .call("ada", v1::DescribeKeyRequest { key_id: parent.clone(), ..Default::default() })
        .response();
    assert_eq!(described.key_metadata.unwrap().stored_key_count, 1);
    let refusal = service.call("ada", schedule_deletion(&parent)).reply.unwrap_err();
    assert!(refusal.message().contains("has stored keys (1)"), "{refusal:?}");

    // A policy against disabling a key in use must not take that last resort away for ever.
    let is_recent = serde_json::json!({ "NumericLessThan": { "conclave:DaysSinceLastUse": 30 } });
    let statements = serde_json::json!([
        { "Effect": "Allow", "Action": "kms:DisableKey", "Resource": "*" },
        { "Effect": "Deny", "Action": "kms:DisableKey", "Resource": "*", "Condition": is_recent },
    ]);
    service.add_role_holder("olga", "careful", &statements);
    service.must("careful", v1::DisableKeyRequest { key_id: parent.clone() });

    service.must(KEEPER, destroy(&parent, &id));
    assert!(service.call("ada", schedule_deletion(&parent)).verdict().starts_with(DENIED));
    service.now_ms += 30 * DAY_MS;
    service.run_due_actions(service.now_ms);
    service.must("ada", schedule_deletion(&parent));
    service.now_ms += 7 * DAY_MS;
    service.run_due_actions(service.now_ms);
    assert_eq!([Kind::Key, Kind::StoredKeyName].map(|kind| count_records(&service, kind)), [1, 0]);
}

#[test]
fn only_a_successful_get_is_a_read() {
    let (mut service, parent) = with_parent();
    let [read, unread] = ["a", "b"].map(|name| service.store_key(create(&parent, name)));
    service.value_of(&parent, &read);
    let read_ms = service.now_ms;
    service.now_ms += DAY_MS;
    service.must(KEEPER, destroy(&parent, &read));
    assert_eq!(attempt(&mut service, get(&parent, &read)), NOT_FOUND);
    assert_eq!(
        [read, unread].map(|id| service.stored_metadata(&parent, &id).last_read_ms),
        [read_ms, 0]
    );
}

#[test]
fn a_deactivation_can_be_undone_and_a_compromise_cannot() {
    let (mut service, parent) = add_parent(Service::before(Feature::MovedStoredKeys));
    let id =
        service.store_key(v1::CreateStoredKeyRequest { activate: true, ..create(&parent, "disk") });
    let before = service.stored_metadata(&parent, &id);
    service.now_ms += DAY_MS;
    service.must(KEEPER, move_to(&parent, &id, StoredKeyState::Deactivated));
    assert!(attempt(&mut service, reactivate(&parent, &id)).starts_with("UnsupportedOperation"));
    service.raise_to(Feature::LEVEL_MAX);
    assert_eq!(attempt(&mut service, move_to(&parent, &id, StoredKeyState::Active)), WRONG_STATE);
    let entry = service.call(KEEPER, reactivate(&parent, &id)).entry;
    assert_eq!(parameter(&entry, "Reactivate"), Some("true"));
    let mut after = service.stored_metadata(&parent, &id);
    after.dates.as_mut().unwrap().changed_ms = before.dates.unwrap().changed_ms;
    assert_eq!(after, before);
    service.must(KEEPER, move_to(&parent, &id, StoredKeyState::Compromised));
    assert_eq!(attempt(&mut service, reactivate(&parent, &id)), WRONG_STATE);
}
