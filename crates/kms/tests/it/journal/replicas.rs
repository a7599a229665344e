//! The journal and the copies of a multi-region key.

use super::*;
use crate::common::encrypt;
use crate::replication::world::{EU, IE, NAMES, World, replicate, schedule_deletion, set_primary};

/// Linked domains, of which `eu` and `ie` have the journal in `mode`.
fn linked(level: u32, mode: &str) -> World {
    let mut world = World::linked_at_level(level);
    world[EU].start_journal(mode);
    world[IE].start_journal(mode);
    world
}

/// Restores `at`, with the link to `other` suspended as after a recovery.
fn restore(
    world: &mut World,
    at: usize,
    other: usize,
    backup: &MemoryStore,
    entries: &[JournalEntry],
) -> String {
    world[at].store = backup.clone();
    world.must(at, v1::SuspendLinkRequest { name: NAMES[other].to_owned() });
    let suspended = world[at].store.clone();
    world[at].restore_key(&suspended, entries)
}

#[test]
fn a_rotation_waits_for_both_the_journal_and_the_replicas() {
    at_each_level(|level| {
        let mut world = linked(level, "require");
        let key = world.create(v1::CreateKeyRequest::default());
        world.refuse(EU, replicate(&key, IE), "KMSInvalidStateException", "backup repository");
        world[EU].save_keys();
        world.replicate(EU, &key, IE);
        // Replicated material never waits.
        assert_eq!(
            (world[IE].version_in_use(&key), world[IE].backlog()),
            (1, one_unblocked(level))
        );
        world[IE].save_keys();

        world.must(EU, rotate(&key));
        world.drain();
        assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [1, 1]);
        assert_eq!(world[IE].backlog(), one_unblocked(level));
        world[EU].save_keys();
        world.drain();
        assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [2, 2]);

        world.must(EU, rotate(&key));
        world[EU].save_keys();
        assert_eq!(world[EU].version_in_use(&key), 2);
        world.drain();
        assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [3, 3]);
        assert_eq!(world[EU].backlog(), [0, 0]);
    });
}

#[test]
fn an_old_primary_works_on_when_the_new_one_completes_its_unsaved_rotation() {
    at_each_level(|level| {
        let mut world = linked(level, "require");
        let key = world.create(v1::CreateKeyRequest::default());
        world[EU].save_keys();
        world.replicate(EU, &key, IE);
        world.must(EU, rotate(&key));
        world.drain();
        world.remove_link(IE, EU);
        world.must(IE, set_primary(&key, IE));
        world.link(EU, IE);
        assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [2, 2]);
        assert_eq!(world[EU].backlog()[0], 1);
    });
}

#[test]
fn a_restored_copy_decrypts_at_once_and_agrees_with_the_other_after_the_link() {
    at_each_level(|level| {
        for (at, other) in [(EU, IE), (IE, EU)] {
            let mut world = linked(level, "follow");
            let before_key = world[at].store.clone();
            let key = world.create(v1::CreateKeyRequest::default());
            world.replicate(EU, &key, IE);
            let before_rotation = world[at].store.clone();
            world.must(EU, rotate(&key));
            world.drain();
            let ciphertext = world[at].encrypt(&key, b"x");
            let entries = world[at].save_keys();
            let of_other = world[other].store.clone();

            assert_eq!(
                restore(&mut world, at, other, &before_rotation, &entries),
                "Extended +1 undone"
            );
            assert!(world.decrypts(at, &ciphertext));
            assert_eq!(world[at].version_in_use(&key), 1);
            world.link(at, other);
            // A primary rotates past its restored versions, and a replica follows the primary.
            let version = if at == EU { 3 } else { 2 };
            assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [version; 2]);
            assert!(world.decrypts(at, &ciphertext) && world.findings(at).is_empty());

            world[other].store = of_other;
            let line = restore(&mut world, at, other, &before_key, &entries);
            assert_eq!(line, "Created +2 disabled undone");
            world.must(at, enable(&key));
            assert!(world.decrypts(at, &ciphertext));
            world.link(at, other);
            assert_eq!([EU, IE].map(|at| world[at].version_in_use(&key)), [version; 2]);
            assert!(world.decrypts(at, &ciphertext) && world.findings(at).is_empty());
        }
    });
}

#[test]
fn a_restored_replica_whose_primary_is_lost_encrypts_after_its_promotion() {
    at_each_level(|level| {
        let mut world = linked(level, "follow");
        let backup = world[IE].store.clone();
        let key = world.create(v1::CreateKeyRequest::default());
        world.replicate(EU, &key, IE);
        let entries = world[IE].save_keys();
        restore(&mut world, IE, EU, &backup, &entries);
        world.must(IE, enable(&key));
        world.refuse(IE, encrypt(&key, b"x"), "KMSInvalidStateException", "only versions from");
        world.remove_link(IE, EU);
        world.must(IE, set_primary(&key, IE));
        assert_eq!(world[IE].version_in_use(&key), 2);
    });
}

#[test]
fn the_tombstone_of_an_earlier_replica_keeps_only_that_replica_out() {
    at_each_level(|level| {
        let mut world = linked(level, "follow");
        let key = world.create(v1::CreateKeyRequest::default());
        world.replicate(EU, &key, IE);
        let of_first = world[IE].save_keys();
        world.must(IE, schedule_deletion(&key));
        world.run_scheduler(IE, 31);
        world.drain();
        world[IE].save_keys();
        let backup = world[IE].store.clone();
        world.replicate(EU, &key, IE);
        let ciphertext = world[IE].encrypt(&key, b"x");
        let of_second = world[IE].save_keys();

        assert!(restore(&mut world, IE, EU, &backup, &of_first).starts_with("Destroyed"));
        assert!(restore(&mut world, IE, EU, &backup, &of_second).starts_with("Created"));
        world.must(IE, enable(&key));
        assert!(world.decrypts(IE, &ciphertext));
    });
}

#[test]
fn a_deletion_waits_for_a_lost_replica_while_the_link_is_idle() {
    let mut world = World::linked();
    let backup = world[IE].store.clone();
    let key = world.create(v1::CreateKeyRequest::default());
    world.replicate(EU, &key, IE);
    world.must(EU, schedule_deletion(&key));
    world[IE].store = backup;
    world.must(IE, v1::SuspendLinkRequest { name: NAMES[EU].to_owned() });
    world.link(IE, EU);
    assert_eq!(world.describe(EU, &key).key_state, "PendingReplicaDeletion");
    assert!(world.tasks(EU, IE).is_empty());
    assert_eq!(world.findings(EU).len(), 1);

    world.must(EU, v1::CancelKeyDeletionRequest { key_id: key.clone() });
    world.drain();
    world.must(EU, schedule_deletion(&key));
    assert_eq!(world.describe(EU, &key).key_state, "PendingDeletion");
}
