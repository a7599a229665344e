//! UpdatePrimaryRegion, promotion, and every operation in the states of a multi-region key.

use std::collections::BTreeMap;

use conclave_kms::links::FollowUp;
use conclave_proto::v1;

use super::world::*;
use crate::every_request::every_request;

const INVALID_STATE: &str = "KMSInvalidStateException";

/// The exception or `ok` of each operation on `key`. Undoes each operation.
fn outcomes(world: &mut World, at: usize, key: &str, ciphertext: &[u8]) -> Outcomes {
    let (store, mut outcomes) = (world[at].store.clone(), Outcomes::new());
    for request in every_request(key, key, ciphertext) {
        let caller = world.caller_for(at, &request);
        let result = world.call_as(at, &caller, &request);
        world[at].store = store.clone();
        if result.entry.resources.iter().any(|resource| resource.ends_with(key)) {
            let outcome = result.reply.map_or_else(|refusal| refusal.name(), |_| "ok");
            outcomes.insert(request.action().name(), outcome);
        }
    }
    assert!(outcomes.len() > 40, "{outcomes:?}");
    outcomes
}

type Outcomes = BTreeMap<&'static str, &'static str>;

/// `matrix/` has the outcomes for a single-region key. AWS also refuses EnableKey and DisableKey
/// while the key is `Updating`, but here the state can last as long as a link is cut.
#[test]
fn every_operation_in_every_state_of_a_copy() {
    let (mut world, key) = World::with_key(&[IE]);
    let ciphertext = world[EU].encrypt(&key, b"x");
    let single = world[EU].key("");
    let of_single = world[EU].encrypt(&single, b"x");
    let with = |base: &Outcomes, names: &[&'static str], outcome: &'static str| -> Outcomes {
        base.clone().into_iter().chain(names.iter().map(|name| (*name, outcome))).collect()
    };
    let enabled = outcomes(&mut world, EU, &single, &of_single);
    let primary = with(&enabled, &["ReplicateKey"], "ok");
    let primary = with(&primary, &["UpdatePrimaryRegion"], "NotFoundException");
    assert_eq!(outcomes(&mut world, EU, &key, &ciphertext), primary);

    let shared = [
        "DisableKeyRotation",
        "EnableKeyRotation",
        "ReplicateKey",
        "RotateKeyOnDemand",
        "UpdatePrimaryRegion",
    ];
    let replica = with(&enabled, &shared, "UnsupportedOperationException");
    assert_eq!(outcomes(&mut world, IE, &key, &ciphertext), replica);

    let before = world[EU].store.clone();
    world.must(EU, set_primary(&key, IE));
    let updating =
        with(&with(&enabled, &shared, INVALID_STATE), &["ScheduleKeyDeletion"], INVALID_STATE);
    assert_eq!(outcomes(&mut world, EU, &key, &ciphertext), updating);

    world[EU].store = before;
    world.must(EU, schedule_deletion(&key));
    world.must(EU, schedule_deletion(&single));
    let pending_deletion = outcomes(&mut world, EU, &single, &of_single);
    assert_eq!(outcomes(&mut world, EU, &key, &ciphertext), pending_deletion);
}

#[test]
fn no_copy_is_the_primary_until_the_message_arrives() {
    let (mut world, key) = World::with_key(&[IE, US]);
    let (request, ada) = (set_primary(&key, US).try_into().unwrap(), world[EU].caller("ada"));
    let mut response = world.call_as(EU, &ada, &request).reply.unwrap();
    assert!(world.run_scheduler(EU, 400).is_empty(), "no timeout reverts the change");
    assert_eq!(world.follow_up(EU, &request, &mut response), FollowUp::Waiting);
    assert_eq!(world.line(EU, &key), "REPLICA Updating v1 us>eu,ie");
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>ie,us");
    world.refuse(EU, set_primary(&key, EU), INVALID_STATE, "conclave link remove us");

    world.drain();
    assert_eq!(world.follow_up(EU, &request, &mut response), FollowUp::Done);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v1 us>eu,ie");
    assert_eq!(world.line(IE, &key), "REPLICA Enabled v1 us>eu,ie");
    assert_eq!(world.line(US, &key), "PRIMARY Enabled v1 us>eu,ie");
}

#[test]
fn a_replica_hears_of_a_hand_over_even_if_the_new_primary_does_not() {
    let (mut world, key) = World::with_key(&[IE, US]);
    world.must(EU, set_primary(&key, US));
    world.sync(EU, IE);
    assert_eq!(world.line(IE, &key), "REPLICA Enabled v1 us>eu,ie");
    assert_eq!(world.line(EU, &key), "REPLICA Updating v1 us>eu,ie");
    assert_eq!(world.tasks(IE, US).len(), 1, "the replica asks the new primary itself");
}

#[test]
fn a_new_primary_needs_two_enabled_copies_and_no_waiting_change() {
    let (mut world, key) = World::with_key(&[US]);
    let key_id = || key.clone();
    world.refuse(EU, set_primary(&key, IE), "NotFoundException", "has no replica in ie");
    for at in [EU, US] {
        world.must(at, v1::DisableKeyRequest { key_id: key_id() });
        let arn = format!("kms:{}:", NAMES[at]);
        world.refuse(EU, set_primary(&key, US), "DisabledException", &arn);
        world.must(at, v1::EnableKeyRequest { key_id: key_id() });
    }
    world.must(EU, v1::EnableKeyRotationRequest { key_id: key_id(), ..Default::default() });
    world.refuse(EU, set_primary(&key, US), INVALID_STATE, "has not reached us yet");
    world.must(EU, set_primary(&key, EU));
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v1 eu>us");
}

#[test]
fn a_promotion_continues_a_rotation_and_the_returning_primary_steps_down() {
    let (mut world, key) = World::with_key(&[US]);
    world.must(EU, rotate(&key));
    world.sync(EU, US);
    let old_side = world[EU].encrypt(&key, b"x");
    world.refuse(US, set_primary(&key, US), INVALID_STATE, "conclave link remove eu");
    world.must(US, v1::SuspendLinkRequest { name: "eu".to_owned() });
    world.refuse(US, set_primary(&key, US), INVALID_STATE, "conclave link remove eu");

    world.remove_link(US, EU);
    world.must(US, set_primary(&key, US));
    assert_eq!(world.line(US, &key), "PRIMARY Enabled v2 us>eu");
    world.must(US, rotate(&key));
    let new_side = world[US].encrypt(&key, b"x");
    // The rotation of the old primary waits for us.
    world.must(EU, rotate(&key));
    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v2 eu>us");

    world.link(EU, US);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v3 us>eu");
    for at in [EU, US] {
        assert!(world.decrypts(at, &old_side) && world.decrypts(at, &new_side));
    }
}
