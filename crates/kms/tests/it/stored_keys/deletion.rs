//! The waiting period of a destroyed stored key, and the end of a parent.

use conclave_store::{RecordId, Write};

use super::*;
use crate::replication::world::schedule_deletion;

/// Advances the clock, and returns the actions that the scheduler then runs.
fn pass_time(service: &mut Service, ms: u64) -> Vec<String> {
    service.now_ms += ms;
    let done = service.run_due_actions(service.now_ms);
    assert!(done.iter().all(|result| result.reply.is_ok()));
    done.into_iter().map(|result| result.entry.action).collect()
}

#[test]
fn a_destroyed_key_vanishes_at_once_and_can_come_back_for_thirty_days() {
    let (mut service, parent) = with_parent();
    let id = service.store_key(create(&parent, "disk"));
    let value = service.value_of(&parent, &id);
    assert_eq!(attempt(&mut service, undelete(&parent, &id, None)), WRONG_STATE);
    let destroyed: v1::DestroyStoredKeyResponse =
        service.call(KEEPER, destroy(&parent, &id)).response();
    assert_eq!(destroyed.deletion_date_ms, service.now_ms + 30 * DAY_MS);
    assert_eq!(service.stored_metadata(&parent, &id).deletion_date_ms, destroyed.deletion_date_ms);
    assert_eq!(attempt(&mut service, get(&parent, &id)), NOT_FOUND);
    assert_eq!(attempt(&mut service, destroy(&parent, &id)), NOT_FOUND);
    assert_eq!(attempt(&mut service, rename(&parent, &id, "disk", "x")), NOT_FOUND);
    assert!(service.stored_ids(list(&parent)).is_empty());
    let successor = service.store_key(create(&parent, "disk"));

    assert!(pass_time(&mut service, 30 * DAY_MS - 1).is_empty());
    let last_moment = service.store.clone();
    assert_eq!(attempt(&mut service, undelete(&parent, &id, None)), TAKEN);
    service.must(KEEPER, undelete(&parent, &id, Some("old disk")));
    assert_eq!(service.stored_ids(locate(&parent, "old disk")), [id.as_str()]);
    assert_eq!(service.value_of(&parent, &id), value);
    assert!(service.due().is_empty());

    // A recovery may have lost that call, so the deletion waits for the operators.
    service.store = last_moment;
    let hold = RecordId::singleton(Kind::ClientHold);
    service.store.write(vec![Write::put(hold, vec![8, 1])]);
    assert!(pass_time(&mut service, 1).is_empty());
    service.store.write(vec![Write::delete(hold)]);
    assert_eq!(pass_time(&mut service, 0), ["DeleteStoredKey"]);
    assert_eq!(attempt(&mut service, undelete(&parent, &id, Some(""))), NOT_FOUND);
    assert_eq!(service.stored_ids(locate(&parent, "disk")), [successor]);
    assert_eq!(count_records(&service, Kind::StoredKey), 1);
    assert!(service.due().is_empty());
}

#[test]
fn a_deletion_under_way_does_not_outlive_an_undelete() {
    let (mut service, parent) = with_parent();
    let id = service.store_key(create(&parent, ""));
    service.must(KEEPER, destroy(&parent, &id));
    service.now_ms += 30 * DAY_MS;
    let node = service.caller("node/node-1");
    let (store, due, now_ms) = (service.store.clone(), service.due()[0], service.now_ms);
    let deletion = Request::scheduled(&mut service.ctx(&store, &node), due, now_ms);
    let deletion = deletion.unwrap().unwrap();
    assert!(deletion.ends_waiting_period());
    let plan = service.decide(&node, &deletion);
    service.must(KEEPER, undelete(&parent, &id, None));
    assert!(matches!(service.store.commit(plan.body, now_ms), Outcome::Conflict { .. }));
    assert!(service.call_as(&node, &deletion).reply.is_err());
    assert_eq!(service.value_of(&parent, &id).len(), 32);
}

#[test]
fn the_end_of_a_parent_deletes_its_stored_keys_in_steps() {
    for has_grant in [false, true] {
        let (mut service, parent) = with_parent();
        let other = service.key("");
        let kept = service.store_key(create(&other, "0"));
        for number in 0..32 {
            let id = service.store_key(create(&parent, &number.to_string()));
            if number % 8 == 0 {
                service.must(KEEPER, destroy(&parent, &id));
            }
        }
        let mut expected = vec!["DestroyKey"];
        expected.extend(["DeleteStoredKeysOfDestroyedKey"; 2]);
        if has_grant {
            let grant = v1::CreateGrantRequest {
                key_id: parent.clone(),
                grantee_principal: "uma".to_owned(),
                operations: vec!["Encrypt".to_owned()],
                ..Default::default()
            };
            service.must("ada", grant);
            expected.push("DeleteGrantsOfDestroyedKey");
        }
        service.must("ada", schedule_deletion(&parent));
        assert_eq!(pass_time(&mut service, 7 * DAY_MS), expected);
        let kinds = [Kind::StoredKey, Kind::StoredKeyName, Kind::Grant, Kind::ScheduledAction];
        assert_eq!(kinds.map(|kind| count_records(&service, kind)), [1, 1, 0, 0]);
        assert_eq!(service.stored_ids(locate(&other, "0")), [kept]);
    }
}
