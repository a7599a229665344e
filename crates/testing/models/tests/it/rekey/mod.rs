//! Rekeying and unsealing, with the rules of `conclave_seal`. `docs/design/shares.md` lists the
//! invariants, the assumptions and the bounds.
//!
//! A *slow* node takes each of its background steps at any time, or never. The other nodes take
//! theirs at once.

mod background;
mod invariants;
mod state;
mod steps;

use std::cell::RefCell;
use std::collections::HashSet;

use conclave_models::{Report, has_full_bounds};
use conclave_planted_bugs::{Bug, with_bug};

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The voters at the start. Additions go up to five.
    voters: u8,
    /// The reservations, whether or not they are committed. At most three.
    rekeys: u8,
    /// A crash stops one node, or all.
    crashes: u8,
    slow_nodes: u8,
    /// The generations of operator shares.
    generations: u8,
    /// Whether the nodes have HSMs, and not the seal `operator`.
    has_hsms: bool,
    /// Whether key files take the place of these HSMs.
    has_key_files: bool,
    /// Whether one node may change its seal: from an HSM to a key file, or else to an HSM.
    changes_seal: bool,
    /// Whether the feature level has the wraps of a pending rekey.
    has_wraps: bool,
    /// Whether the dealers commit as version 0.5 does, which may lock a member out.
    has_old_dealers: bool,
}

const HSMS: Bounds = Bounds {
    voters: 3,
    rekeys: 2,
    crashes: 1,
    slow_nodes: 0,
    generations: 2,
    has_hsms: true,
    has_key_files: false,
    changes_seal: false,
    has_wraps: true,
    has_old_dealers: false,
};
const OPERATORS: Bounds = Bounds { has_hsms: false, ..HSMS };
const OLD_DEALERS: Bounds =
    Bounds { has_old_dealers: true, has_wraps: false, slow_nodes: 1, ..HSMS };

struct Rekeying {
    bounds: Bounds,
    /// The hashes of the disks from which all restarts have succeeded.
    restarted: RefCell<HashSet<u128>>,
}

fn search(bounds: Bounds) -> Report {
    conclave_models::search(&Rekeying { bounds, restarted: RefCell::default() })
}

/// Searches at both feature levels.
fn assert_holds(small: Bounds, full: Bounds) {
    for has_wraps in [true, false] {
        let bounds = Bounds { has_wraps, ..if has_full_bounds() { full } else { small } };
        search(bounds).assert_holds(bounds);
    }
}

#[test]
fn nobody_is_locked_out_of_three_voters_that_grow_with_hsms() {
    assert_holds(Bounds { crashes: 2, ..HSMS }, Bounds { rekeys: 3, crashes: 2, ..HSMS });
}

#[test]
fn nobody_is_locked_out_of_three_voters_that_grow_with_operators() {
    assert_holds(OPERATORS, Bounds { rekeys: 3, crashes: 2, ..OPERATORS });
}

#[test]
fn nobody_is_locked_out_of_five_voters_with_hsms() {
    let five = Bounds { voters: 5, ..HSMS };
    assert_holds(five, Bounds { rekeys: 3, crashes: 2, ..five });
}

#[test]
fn nobody_is_locked_out_of_five_voters_with_operators() {
    let five = Bounds { voters: 5, crashes: 2, ..OPERATORS };
    assert_holds(Bounds { rekeys: 1, ..five }, five);
}

#[test]
fn nobody_is_locked_out_beside_a_slow_node() {
    let slow = Bounds { slow_nodes: 1, ..HSMS };
    assert_holds(Bounds { rekeys: 1, crashes: 2, ..slow }, Bounds { crashes: 2, ..slow });
    let slow = Bounds { slow_nodes: 1, ..OPERATORS };
    assert_holds(Bounds { rekeys: 1, ..slow }, slow);
}

#[test]
fn nobody_is_locked_out_in_any_order_of_all_steps() {
    for seal in [HSMS, OPERATORS] {
        let all = Bounds { slow_nodes: 6, rekeys: 1, ..seal };
        assert_holds(Bounds { voters: 2, crashes: 0, ..all }, all);
    }
}

#[test]
fn nobody_is_locked_out_by_a_change_of_the_seal() {
    let changing = Bounds { changes_seal: true, ..OPERATORS };
    assert_holds(Bounds { rekeys: 1, ..changing }, Bounds { crashes: 2, ..changing });
}

#[test]
fn nobody_is_locked_out_by_a_change_between_a_key_file_and_an_hsm() {
    for has_key_files in [true, false] {
        let changing = Bounds { changes_seal: true, has_key_files, ..HSMS };
        assert_holds(Bounds { rekeys: 1, ..changing }, Bounds { crashes: 2, ..changing });
    }
}

#[test]
fn a_member_keeps_its_last_share_under_an_older_dealer() {
    let bounds = Bounds { crashes: has_full_bounds().into(), ..OLD_DEALERS };
    search(bounds).assert_holds(bounds);
}

#[test]
fn the_search_finds_each_planted_bug() {
    let one_rekey = |bounds| Bounds { rekeys: 1, ..bounds };
    for (bug, bounds, violation) in [
        (Bug::EndedRootKept, one_rekey(OPERATORS), "serves with an ended root key"),
        (Bug::OtherSharesDismissed, one_rekey(OPERATORS), "have destroyed the valid shares"),
        (Bug::StrandedMemberIgnored, Bounds { slow_nodes: 1, ..HSMS }, "not open"),
        (Bug::LastShareDeleted, OLD_DEALERS, "has deleted its last share"),
        (Bug::CompleteRootNotWrapped, one_rekey(HSMS), "have no root key in common"),
        (
            Bug::ReplacedRootDemanded,
            Bounds { slow_nodes: 1, crashes: 2, ..HSMS },
            "operator recover",
        ),
        (Bug::UnheldRootDemanded, one_rekey(HSMS), "have no root key in common"),
        (Bug::SharesNotEscrowed, one_rekey(HSMS), "lacks the pending root key"),
        (Bug::AnyMajorityPromised, Bounds { has_wraps: false, ..HSMS }, "a promised majority"),
        (Bug::LeavingNodeDeals, one_rekey(HSMS), "holds a root key that is not meant for it"),
        (Bug::ReservationKept, one_rekey(OPERATORS), "keeps the share of a failed rekey"),
        (Bug::OnlyNewestShareTried, one_rekey(HSMS), "has lost the pending key"),
    ] {
        print!("{bug:?}: ");
        with_bug(bug, || search(bounds)).assert_finds(violation);
    }
}
