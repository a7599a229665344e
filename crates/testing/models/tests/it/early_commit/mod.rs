//! The early commit on top of Raft. `docs/design/replication.md` lists the invariant, the
//! assumptions and the bounds.

mod raft;
mod steps;

use conclave_models::{has_full_bounds, search};
use conclave_planted_bugs::{Bug, with_bug};

/// The bounds of one search. Sets of nodes have a bit for each of the five nodes.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    voters: u8,
    /// The voters after the one change of members that leaders may make.
    next_voters: Option<u8>,
    /// The number of leaders. The invariant also covers the election after the last one.
    terms: u8,
    /// The number of entries with a use of a key, or a write.
    requests: u8,
    has_writes: bool,
    /// Whether one node at a time may have entries that a crash would lose.
    has_unsynced_writes: bool,
    /// Whether the disk of one follower may lose entries that it has synced.
    has_rollback: bool,
    /// Whether the leaders send notices without a term, as version 0.5 does, and for any entry.
    has_old_leaders: bool,
}

const FIVE_VOTERS: Bounds = Bounds {
    voters: 0b11111,
    next_voters: None,
    terms: 3,
    requests: 1,
    has_writes: false,
    has_unsynced_writes: false,
    has_rollback: false,
    has_old_leaders: false,
};
const UNSYNCED: Bounds = Bounds { has_unsynced_writes: true, terms: 2, ..FIVE_VOTERS };
const ROLLBACK: Bounds = Bounds { has_rollback: true, has_writes: true, terms: 2, ..FIVE_VOTERS };
const OLD_LEADERS: Bounds = Bounds { has_old_leaders: true, ..FIVE_VOTERS };

fn assert_holds(small: Bounds, full: Bounds) {
    let bounds = if has_full_bounds() { full } else { small };
    search(&bounds).assert_holds(bounds);
}

#[test]
fn no_leader_replaces_an_answered_entry() {
    assert_holds(FIVE_VOTERS, Bounds { requests: 2, ..FIVE_VOTERS });
}

#[test]
fn a_crash_before_a_sync_loses_no_answered_entry() {
    assert_holds(Bounds { terms: 1, requests: 2, ..UNSYNCED }, UNSYNCED);
}

#[test]
fn a_change_of_members_loses_no_answered_entry() {
    for (voters, next_voters) in [(0b00111, 0b11111), (0b11111, 0b01111)] {
        let small = Bounds { voters, next_voters: Some(next_voters), terms: 1, ..FIVE_VOTERS };
        assert_holds(small, Bounds { terms: 2, ..small });
    }
}

#[test]
fn an_undetected_rollback_loses_only_uses_that_the_same_node_has_answered() {
    assert_holds(Bounds { terms: 1, requests: 2, ..ROLLBACK }, ROLLBACK);
}

#[test]
fn a_follower_loses_no_entry_under_a_leader_of_an_older_version() {
    assert_holds(Bounds { terms: 2, ..OLD_LEADERS }, OLD_LEADERS);
}

/// Such a follower is one of version 0.5.
#[test]
fn a_follower_that_ignores_the_term_is_safe_under_a_leader_that_keeps_the_rule() {
    let bounds = Bounds { terms: if has_full_bounds() { 3 } else { 2 }, ..FIVE_VOTERS };
    with_bug(Bug::NoticeTermIgnored, || search(&bounds)).assert_holds(bounds);
}

#[test]
fn the_search_finds_each_planted_bug() {
    for (bug, bounds) in [
        (Bug::EarlierTermNamed, FIVE_VOTERS),
        (Bug::NoticeTermIgnored, OLD_LEADERS),
        (Bug::LeaderCountedUnsynced, UNSYNCED),
        (Bug::WriteCommittedEarly, ROLLBACK),
    ] {
        with_bug(bug, || search(&bounds)).assert_finds("can be elected without an answered entry");
    }
}
