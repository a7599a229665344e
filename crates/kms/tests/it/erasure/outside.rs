//! The kinds of copies that an erasure lists, because the cluster cannot check them.

use conclave_audit::erasure::OUTSIDE;
use conclave_audit::parameters::parameter;
use conclave_kms::erasure::{Outside, SeenCopies, manual_backup_at};
use conclave_seal::membership::Roster;

use super::*;
use crate::common::created;
use crate::replication::world::{IE, World, schedule_deletion};

const UNKNOWN: &str = "manual-backup,former-node,former-repository,bucket-versions";
/// Times around the creation of the key.
const BEFORE_MS: u64 = NOW_MS - DAY_MS;
const AFTER_MS: u64 = NOW_MS + DAY_MS;

/// The list for a key that was created at [`NOW_MS`].
fn listed(sweeps: &Sweeps, seen: SeenCopies, voters: &[u64]) -> String {
    let key = record::Tombstone { created_ms: Some(NOW_MS), ..Default::default() };
    Vec::from_iter(sweeps.find_outside(&key, seen, voters).into_iter().map(Outside::name)).join(",")
}

fn listed_repositories(sweeps: &Sweeps, voters: &[u64]) -> String {
    listed(sweeps, SeenCopies::default(), voters)
}

#[test]
fn an_event_counts_from_shortly_before_the_creation_of_the_key() {
    let never = SeenCopies::default();
    for (at_ms, counts) in [(BEFORE_MS, false), (NOW_MS - 60_000, true), (AFTER_MS, true)] {
        for (seen, names) in [
            (SeenCopies { manual_backup_ms: at_ms, ..never }, "manual-backup"),
            (SeenCopies { former_node_ms: at_ms, ..never }, "former-node"),
            (SeenCopies { unwatched_ms: at_ms, ..never }, UNKNOWN),
        ] {
            let expected = if counts { names } else { "" };
            assert_eq!(listed(&Sweeps::default(), seen, &[1]), expected, "{seen:?}");
        }
    }
}

#[test]
fn a_repository_is_former_once_it_has_another_id_or_location_or_is_dropped() {
    let moved =
        repository(1, false).map(|it| ScheduledRepository { location_sha256: vec![1; 32], ..it });
    for (next, at_ms, expected) in [
        (repository(1, false), AFTER_MS, ""),
        (repository(2, false), BEFORE_MS, ""),
        (repository(2, false), AFTER_MS, "former-repository"),
        (moved, AFTER_MS, "former-repository"),
        (None, AFTER_MS, "former-repository"),
    ] {
        let mut sweeps = Sweeps::default();
        sweeps.note_repository(1, repository(1, false), BEFORE_MS);
        sweeps.note_repository(1, next.clone(), at_ms);
        assert_eq!(listed_repositories(&sweeps, &[1]), expected, "{next:?}");
    }
}

#[test]
fn the_repository_of_a_removed_member_is_former_unless_a_voter_shares_it() {
    for (id, expected) in [(1, ""), (2, "former-repository")] {
        let mut sweeps = Sweeps::default();
        sweeps.note_repository(1, repository(1, false), BEFORE_MS);
        sweeps.note_repository(2, repository(id, false), BEFORE_MS);
        assert_eq!(listed_repositories(&sweeps, &[1, 2]), "");
        assert_eq!(listed_repositories(&sweeps, &[1]), expected);
        // A complete round drops the member from the record.
        complete_round(&mut sweeps, &[1], &Survey::CLEAN, AFTER_MS);
        assert_eq!(listed_repositories(&sweeps, &[1]), expected);
    }
}

#[test]
fn the_versions_of_a_bucket_stay_listed_after_a_suspension_a_move_or_a_removal() {
    let mut versioned = Sweeps::default();
    versioned.note_repository(1, repository(1, false), BEFORE_MS);
    versioned.note_repository(2, repository(1, true), BEFORE_MS);
    assert_eq!(listed_repositories(&versioned, &[1, 2]), "bucket-versions");
    for (id, expected) in [(1, "bucket-versions"), (2, "former-repository,bucket-versions")] {
        let mut sweeps = versioned.clone();
        sweeps.note_repository(2, repository(id, false), AFTER_MS);
        assert_eq!(listed_repositories(&sweeps, &[1, 2]), expected);
    }
    complete_round(&mut versioned, &[1], &Survey::CLEAN, AFTER_MS);
    assert_eq!(listed_repositories(&versioned, &[1]), "bucket-versions");
}

#[test]
fn the_entry_lists_what_happened_before_it_and_the_tombstone_keeps_that_list() {
    let mut service = watchful(Service::new());
    let request = v1::CreateKeyRequest { origin: "EXTERNAL".to_owned(), ..Default::default() };
    let key = created(service.call("ada", request)).key_id;
    service.store.write(vec![manual_backup_at(service.now_ms)]);
    destroy(&mut service, &key);
    let mut roster = Roster::read(&service.store).unwrap().unwrap();
    roster.note_departure(service.now_ms);
    service.store.write(vec![roster.to_write()]);
    let entry = sweep_and_erase(&mut service, &key).entry;
    let expected = "manual-backup,former-node,imported";
    assert_eq!(parameter(&entry, OUTSIDE), Some(expected));
    service.store.write(vec![unwatched_until(service.now_ms)]);
    assert_eq!(read_tombstone(&mut service, &key).outside.join(","), expected);
}

#[test]
fn a_domain_that_has_never_watched_for_copies_rules_out_none() {
    let mut service = Service::new();
    let key = service.key("");
    destroy(&mut service, &key);
    assert_eq!(read_tombstone(&mut service, &key).outside.join(","), UNKNOWN);
}

#[test]
fn a_replica_lists_the_other_domains() {
    let (mut world, key) = World::with_key(&[IE]);
    world.must(IE, schedule_deletion(&key));
    world.run_scheduler(IE, 7);
    let outside = read_tombstone(&mut world[IE], &key).outside;
    assert_eq!(outside.join(","), format!("{UNKNOWN},replica"));
}
