//! The deletion of replicas and of primaries.

use conclave_kms::Request;
use conclave_proto::v1;

use super::world::*;

/// Destroys the copy in `at`, and tells nobody yet.
fn destroy(world: &mut World, at: usize, key: &str) {
    world.must(at, schedule_deletion(key));
    assert_eq!(world.run_scheduler(at, 7)[0], "DestroyKey ok");
}

#[test]
fn the_waiting_period_of_a_primary_begins_with_the_end_of_the_last_replica() {
    let (mut world, key) = World::with_key(&[IE, US]);
    let scheduled: v1::ScheduleKeyDeletionResponse = world.get(EU, schedule_deletion(&key));
    assert_eq!((&*scheduled.key_state, scheduled.deletion_date_ms), ("PendingReplicaDeletion", 0));
    let waiting = world.describe(EU, &key);
    assert_eq!(
        (waiting.pending_deletion_window_in_days, waiting.deletion_date_ms),
        (Some(7), None)
    );
    assert!(world.run_scheduler(EU, 100).is_empty());

    destroy(&mut world, IE, &key);
    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY PendingReplicaDeletion v1 eu>us");
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us");
    destroy(&mut world, US, &key);
    world.drain();
    assert_eq!(world.describe(EU, &key).deletion_date_ms, Some(world[EU].now_ms + 7 * DAY_MS));
    assert!(world.run_scheduler(EU, 6).is_empty());
    assert_eq!(world.run_scheduler(EU, 1), ["DestroyKey ok"]);
    assert_eq!(world.line(EU, &key), "absent");
}

#[test]
fn a_cancelled_deletion_leaves_the_primary_disabled() {
    let (mut world, key) = World::with_key(&[US]);
    world.must(EU, schedule_deletion(&key));
    world.must(EU, v1::CancelKeyDeletionRequest { key_id: key.clone() });
    destroy(&mut world, US, &key);
    world.drain();
    assert!(world.run_scheduler(EU, 100).is_empty());
    assert_eq!(world.line(EU, &key), "PRIMARY Disabled v1 eu>");
}

#[test]
fn the_destruction_checks_again_that_no_replica_counts() {
    let (mut world, key) = World::with_key(&[US]);
    world.must(EU, schedule_deletion(&key));
    world.remove_link(EU, US);
    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY PendingDeletion v1 eu>us");
    // No greeting follows, so no pass stops the waiting period.
    world.add_link(EU, US);
    let actions = world.run_scheduler(EU, 8);
    assert!(
        matches!(&actions[..], [it] if it.ends_with("pending replica deletion.")),
        "{actions:?}"
    );
    assert_eq!(world.line(EU, &key), "PRIMARY PendingReplicaDeletion v1 eu>us");
}

#[test]
fn a_late_order_does_not_revive_a_replica_but_a_new_order_does() {
    let (mut world, key) = World::with_key(&[]);
    let ciphertext = world[EU].encrypt(&key, b"x");
    world.must(EU, replicate(&key, US));
    let late = world.start(EU, US).remove(0).request;
    world.drain();
    destroy(&mut world, US, &key);
    world.refuse(EU, replicate(&key, US), "AlreadyExistsException", "kms:us:");
    world.drain();
    assert!(world.receive(EU, US, &late).refusal.unwrap().ends_copy);
    assert_eq!(world.line(US, &key), "absent");

    world.replicate(EU, &key, US);
    assert!(world.decrypts(US, &ciphertext));
    world.refuse(US, v1::GetKeyTombstoneRequest { key_id: key.clone() }, "NotFoundException", "");
    assert!(world.receive(EU, US, &late).refusal.unwrap().ends_copy);
    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v1 eu>us");
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us");
}

#[test]
fn a_late_message_of_a_destroyed_primary_does_not_hide_its_loss() {
    let (mut world, key) = World::with_key(&[]);
    world.must(EU, replicate(&key, US));
    let late = world.start(EU, US).remove(0).request;
    world.drain();
    world.remove_link(EU, US);
    destroy(&mut world, EU, &key);
    world.link(EU, US);
    assert_eq!(world.findings(US), ["primary-lost eu"]);

    assert_eq!(world.receive(EU, US, &late).refusal, None);
    world.drain();
    assert_eq!(world.findings(US), ["primary-lost eu"]);
    world.must(US, set_primary(&key, US));
    assert_eq!(world.line(US, &key), "PRIMARY Enabled v1 us>");
}

#[test]
fn a_new_replica_inherits_no_grant_of_a_destroyed_replica() {
    let (mut world, key) = World::with_key(&[US]);
    let (grantee_principal, operations) = ("aud".to_owned(), strings(&["Decrypt"]));
    let grant = v1::CreateGrantRequest { grantee_principal, operations, ..Default::default() };
    world.must(US, v1::CreateGrantRequest { key_id: key.clone(), ..grant });
    world.must(US, schedule_deletion(&key));
    world.pass_time(7 * DAY_MS);
    let due = world[US].due()[0];
    let destruction = world[US].with_context(|ctx| Request::scheduled(ctx, due, ctx.now_ms));
    world[US].step(&destruction.unwrap().unwrap()).reply.unwrap();
    world.drain();
    world.refuse(EU, replicate(&key, US), "KMSInvalidStateException", "grants are not deleted");

    assert_eq!(world.run_scheduler(US, 0), ["DeleteGrantsOfDestroyedKey ok"]);
    world.replicate(EU, &key, US);
    let list = v1::ListGrantsRequest { key_id: key.clone(), ..Default::default() };
    assert!(world.get::<v1::ListGrantsResponse>(US, list).grants.is_empty());
}

#[test]
fn a_restored_replica_is_promoted_over_a_primary_that_was_detached_meanwhile() {
    let (mut world, key) = World::with_key(&[US]);
    let backups = [EU, US].map(|at| (at, world[at].store.clone()));
    world.must(EU, set_primary(&key, US));
    world.drain();
    destroy(&mut world, EU, &key);
    world.drain();
    for (at, backup) in backups {
        world[at].store = backup;
        world.link(EU, US);
    }
    assert_eq!(world.findings(US), ["primary-lost eu"]);

    world.must(US, set_primary(&key, US));
    world.replicate(US, &key, EU);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v1 us>eu");
    assert!(world.findings(EU).is_empty() && world.findings(US).is_empty());
}
