//! The checks of a placement, and the verdict on its survival goal.

use conclave_proto::record::{self, Member};
use conclave_seal::membership::Placement;
use proptest::prelude::*;

fn parse(regions: &str, survive: &str, home: &str) -> Result<Placement, String> {
    let regions = regions.split_whitespace().map(str::to_owned).collect();
    let (survive, home) = (survive.to_owned(), home.to_owned());
    let record = record::Placement { regions, survive, home, changed_ms: 0 };
    Placement::parse(&record).map_err(|error| error.to_string())
}

/// A voter for each word, such as `a1` for the zone 1 of the region a.
fn voters(words: &str) -> Vec<Member> {
    let voter = |word: &str| {
        let (region, zone) = word.split_at(1);
        Member { region: region.to_owned(), zone: zone.to_owned(), ..Member::default() }
    };
    words.split_whitespace().map(voter).collect()
}

#[test]
fn a_bad_placement_names_its_fault() {
    let many: String = (0..17).map(|number| format!("r{number} ")).collect();
    for (regions, survive, home, cause) in [
        ("", "", "", "1 to 16"),
        (&many, "", "", "not 17"),
        ("a b a", "", "", "named twice"),
        ("a EU", "", "", "not a valid region name"),
        ("a", "site", "", "zone, region or standby"),
        ("a", "standby", "", "at least 2"),
        ("a b", "region", "", "at least 3"),
        ("a b", "", "c", "not among the allowed regions a, b"),
    ] {
        let error = parse(regions, survive, home).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn an_unreadable_record_allows_no_region() {
    for blob in [&[0xff][..], &[]] {
        assert!(["", "a"].iter().all(|region| !Placement::from_blob(blob).allows(region)));
    }
}

#[test]
fn each_topology_gets_its_verdict() {
    for (goal, topology, summary, advice) in [
        ("zone", "a1 a2 a3", "survives the loss of any one zone", ""),
        ("zone", "a1 b1 c1", "survives", ""),
        ("zone", "a1 a1 a2 a2 a3", "survives", ""),
        ("zone", "a a a", "the unnamed zone of a stops", "Add 4 voters"),
        ("zone", "a1 a1 a2", "the zone 1 of a stops", "Add 2 voters"),
        ("zone", "a1 a1 a2 a3", "the zone 1 of a stops", "Add 1 voter"),
        ("region", "a b c", "survives the loss of any one region", ""),
        ("region", "a a b b c", "survives", ""),
        ("region", "a a b b", "The loss of a or of b stops", "Add 1 voter in c."),
        ("region", "a a b", "The loss of a stops", "Add 1 voter in b and 1 voter in c."),
        ("region", "a a b c", "The loss of a stops", "Add 1 voter in b."),
        ("standby", "a a b", "a needs a promotion, and can lose the last writes", ""),
        ("standby", "a a a b b", "can lose the last writes", ""),
        ("standby", "a a b b", "b needs a promotion, and loses no write", ""),
        ("standby", "a b c", "No loss of one region needs a promotion", ""),
        ("standby", "a a a", "three voters in at least two regions", "Add 1 voter in b."),
        ("standby", "a b", "three voters", "Add 1 voter in c."),
    ] {
        let status = parse("a b c", goal, "").unwrap().assess(&voters(topology), 0);
        assert_eq!(status.goal_met, advice.is_empty(), "{goal} {topology}");
        assert!(status.summary.contains(summary), "{goal} {topology}: {}", status.summary);
        assert!(status.advice.starts_with(advice), "{goal} {topology}: {}", status.advice);
    }
}

#[test]
fn a_goal_needs_enough_shares_beside_the_quorum() {
    for goal in ["zone", "region"] {
        let placement = parse("a b c", goal, "").unwrap();
        assert!(placement.assess(&voters("a b c"), 2).goal_met);
        assert!(placement.assess(&voters("a b c"), 3).advice.contains("more shares"));
    }
}

#[test]
fn only_a_met_goal_holds_a_change_back() {
    let placement = parse("a b c", "region", "").unwrap();
    for (before, after, is_allowed) in [
        ("a b c", "a b", false),
        ("a b c", "a a b c", false),
        ("a b c", "a a b b c", true),
        ("a a b", "a a", true),
    ] {
        assert_eq!(placement.check_change(&voters(before), &voters(after)).is_ok(), is_allowed);
    }
}

proptest! {
    #[test]
    fn the_verdict_matches_each_loss_and_the_advice_meets_the_goal(topology in "([a-d] ){1,9}") {
        let placement = parse("a b c d", "region", "").unwrap();
        let mut members = voters(&topology);
        let survives = |members: &[Member]| {
            let left = |lost: &Member| members.iter().filter(|it| it.region != lost.region).count();
            members.iter().all(|lost| 2 * left(lost) > members.len())
        };
        let status = placement.assess(&members, 0);
        prop_assert_eq!(status.goal_met, survives(&members));
        let words: Vec<&str> = status.advice.trim_end_matches('.').split(' ').collect();
        for addition in words.windows(4).filter(|words| words[2] == "in") {
            let count: usize = addition[0].parse().unwrap();
            members.extend(voters(&format!("{} ", addition[3]).repeat(count)));
        }
        prop_assert!(survives(&members), "{}", status.advice);
    }
}
