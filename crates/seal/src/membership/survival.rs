//! Whether the voters meet a survival goal, and what to add otherwise.

use std::collections::BTreeMap;

use conclave_proto::record::Member;
use conclave_proto::v1::PlacementStatus;

use super::{Placement, SurvivalGoal};

/// The fewest voters with which one site can be lost without a promotion.
const STANDBY_VOTERS_MIN: usize = 3;

/// The number of voters in each zone or region, by a name for people.
type Places = BTreeMap<String, usize>;

/// A change of members would break a goal that is met.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the domain would no longer meet its goal {goal}. {summary} Add other voters first or in the same command, or accept the risk with --force"
)]
pub struct GoalBroken {
    goal: String,
    summary: String,
}

impl Placement {
    /// Judges `voters`, of which `share_threshold` together restore the root key.
    pub fn assess(&self, voters: &[Member], share_threshold: usize) -> PlacementStatus {
        let (summary, advice) = match self.goal() {
            None => (String::new(), None),
            Some(SurvivalGoal::Zone) => assess_zones(&count(voters, zone_name), share_threshold),
            Some(SurvivalGoal::Region) => self.assess_regions(voters, share_threshold),
            Some(SurvivalGoal::Standby) => self.assess_standby(voters, share_threshold),
        };
        let record = self.to_record();
        PlacementStatus {
            regions: record.regions,
            survive: record.survive,
            home: record.home,
            goal_met: advice.is_none(),
            summary,
            advice: advice.unwrap_or_default(),
        }
    }

    /// Refuses a change from the voters `before` to the voters `after` that breaks a met goal.
    pub fn check_change(&self, before: &[Member], after: &[Member]) -> Result<(), GoalBroken> {
        let PlacementStatus { goal_met, survive, summary, .. } = self.assess(after, 0);
        match goal_met || !self.assess(before, 0).goal_met {
            true => Ok(()),
            false => Err(GoalBroken { goal: survive, summary }),
        }
    }

    fn assess_regions(&self, voters: &[Member], threshold: usize) -> (String, Option<String>) {
        let mut places = self.count_by_region(voters);
        let Some(summary) = describe_fatal(&places, threshold) else {
            return ("The domain survives the loss of any one region.".to_owned(), None);
        };
        if describe_fatal(&places, 0).is_none() {
            return (summary, Some(LOWER_THRESHOLD.to_owned()));
        }
        // The goal has three allowed regions or more, so the loop ends.
        let mut added = Places::new();
        while describe_fatal(&places, 0).is_some() {
            add_to_smallest(&mut places, &mut added);
        }
        (summary, Some(describe_additions(&added)))
    }

    fn assess_standby(&self, voters: &[Member], threshold: usize) -> (String, Option<String>) {
        let mut places = self.count_by_region(voters);
        let is_met = |places: &Places| {
            total(places) >= STANDBY_VOTERS_MIN && places.values().filter(|it| **it > 0).count() > 1
        };
        if !is_met(&places) {
            let mut added = Places::new();
            while !is_met(&places) {
                add_to_smallest(&mut places, &mut added);
            }
            let summary = "A standby needs three voters in at least two regions.".to_owned();
            return (summary, Some(describe_additions(&added)));
        }
        let mut sentences = Vec::new();
        for (region, lost) in find_fatal(&places, threshold) {
            sentences.push(match lost >= majority(voters.len()) {
                true => {
                    format!("The loss of {region} needs a promotion, and can lose the last writes.")
                }
                false => format!("The loss of {region} needs a promotion, and loses no write."),
            });
        }
        if sentences.is_empty() {
            sentences.push("No loss of one region needs a promotion.".to_owned());
        }
        (sentences.join(" "), None)
    }

    /// Also lists the allowed regions without a voter.
    fn count_by_region(&self, voters: &[Member]) -> Places {
        let mut places = count(voters, |member| member.region.clone());
        for region in self.regions() {
            places.entry(region.clone()).or_default();
        }
        places
    }
}

/// An interrupted replacement leaves a threshold above the majority.
const LOWER_THRESHOLD: &str = "Finish the interrupted change of members with `conclave node add`: the root key needs more shares than a majority.";

/// The sentence about the zones whose loss stops a domain with these voters. `None` if there is
/// no such zone.
pub fn describe_fatal_zones(voters: &[Member], share_threshold: usize) -> Option<String> {
    describe_fatal(&count(voters, zone_name), share_threshold)
}

fn assess_zones(places: &Places, threshold: usize) -> (String, Option<String>) {
    let Some(summary) = describe_fatal(places, threshold) else {
        return ("The domain survives the loss of any one zone.".to_owned(), None);
    };
    // The other zones together need one voter more than the largest zone.
    let largest = places.values().copied().max().unwrap_or(0);
    let advice = match (2 * largest + 1).saturating_sub(total(places)) {
        0 => LOWER_THRESHOLD.to_owned(),
        1 => "Add 1 voter in a new zone, or spread the voters over three zones.".to_owned(),
        missing => format!(
            "Add {missing} voters in at least two new zones, or spread the voters over three zones."
        ),
    };
    (summary, Some(advice))
}

/// Zones are parts of regions, so two regions may use the same name for different zones.
fn zone_name(member: &Member) -> String {
    match (member.zone.as_str(), member.region.as_str()) {
        ("", "") => "the unnamed zone".to_owned(),
        ("", region) => format!("the unnamed zone of {region}"),
        (zone, "") => format!("the zone {zone}"),
        (zone, region) => format!("the zone {zone} of {region}"),
    }
}

fn count(voters: &[Member], place: impl Fn(&Member) -> String) -> Places {
    let mut places = Places::new();
    voters.iter().for_each(|member| *places.entry(place(member)).or_default() += 1);
    places
}

fn total(places: &Places) -> usize {
    places.values().sum()
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The places whose loss leaves no quorum or too few shares, with their numbers of voters.
fn find_fatal(places: &Places, threshold: usize) -> impl Iterator<Item = (&str, usize)> {
    let voters = total(places);
    let needed = majority(voters).max(threshold);
    let counts = places.iter().map(|(name, lost)| (name.as_str(), *lost));
    counts.filter(move |(_, lost)| *lost > 0 && voters - lost < needed)
}

fn describe_fatal(places: &Places, threshold: usize) -> Option<String> {
    let names: Vec<&str> = find_fatal(places, threshold).map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| format!("The loss of {} stops the domain.", names.join(" or of ")))
}

fn add_to_smallest(places: &mut Places, added: &mut Places) {
    let Some((name, voters)) = places.iter_mut().min_by_key(|(_, voters)| **voters) else { return };
    *voters += 1;
    *added.entry(name.clone()).or_default() += 1;
}

fn describe_additions(added: &Places) -> String {
    let item = |(region, voters): (&String, &usize)| match voters {
        1 => format!("1 voter in {region}"),
        _ => format!("{voters} voters in {region}"),
    };
    format!("Add {}.", added.iter().map(item).collect::<Vec<_>>().join(" and "))
}
