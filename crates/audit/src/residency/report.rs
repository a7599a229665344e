//! The report on one domain, and the rules for its verdicts.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::copies::{CopyHolder, OtherCopy};
use super::fields::Moment;
use super::gap::Gap;
use super::holdings::Holding;
use super::keys::Pin;

/// The statements that hold for every report, whatever its verdict.
pub const LIMITS: [&str; 6] = [
    "A region is a claim of the CA, of the approving operators or of a drill's caller. No cryptography proves a location.",
    "Operator shares open a backup or a copy of a disk anywhere, without an entry in this log.",
    "The report ends at the checkpoint. Later entries, and histories that a recovery has split off, are not covered.",
    "Callers get plaintexts, data keys and stored keys wherever they are, and imported material has copies outside Conclave.",
    "The private key of a pair in a key store is wherever that HSM and its copies are. Allowed regions and pins (promise P7) do not cover it.",
    "Every machine that had the root key can sign a false log. Compare with a checkpoint that you keep elsewhere (--expect).",
];

/// The places where one key, or any key of a domain, could have been.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DomainReport {
    /// The worst result of all parts.
    pub verdict: Verdict,
    /// `None` in a report on the whole domain.
    pub key: Option<KeyFacts>,
    /// The known regions of all holders.
    pub regions: BTreeSet<String>,
    /// The nodes and the restore drills, oldest first.
    pub holders: Vec<Holding>,
    /// The other domains with a copy, oldest first.
    pub copies: Vec<CopyHolder>,
    /// Every list of allowed regions that the domain has had, oldest first.
    pub allowed_regions: Vec<AllowedRegions>,
    /// The holders outside the allowed regions.
    pub violations: Vec<Violation>,
    /// The present and former pins.
    pub pins: Vec<PinVerdict>,
    /// Empty if the report is complete.
    pub gaps: Vec<Gap>,
    /// The imports of key material.
    pub imports: Vec<Import>,
    /// The encrypted backups, by location.
    pub backups: Vec<BackupLocation>,
    /// The number of backups that began, and have no entry with a location.
    pub backups_without_location: usize,
}

/// The result of a report or of a pin, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The evidence is complete, and shows no violation.
    Ok,
    /// The evidence shows no violation, but has a [`Gap`].
    Incomplete,
    /// A holder was outside the allowed regions, or outside the regions of a rule.
    Violated,
}

/// The key of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyFacts {
    /// The last part of the key's ARN.
    pub key_id: String,
    /// The aliases at the end of the log.
    pub aliases: Vec<String>,
    /// The ids of the keys that have had one of these aliases. The report does not cover them.
    pub former_keys: BTreeSet<String>,
    /// `None` if the creation is among the missing entries.
    pub created: Option<Moment>,
    /// A destruction shortens no list, because logs and backups keep encrypted copies.
    pub destroyed: Option<Moment>,
    /// The names of the rules that travel with a replicated key.
    pub travelling_rules: BTreeSet<String>,
}

/// A list of allowed regions, and the period in which the list was in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AllowedRegions {
    /// Never empty.
    pub regions: BTreeSet<String>,
    /// The init, a `domain set`, or a recovery that added a region.
    pub since: Moment,
    /// `None` for the present list.
    pub until: Option<Moment>,
}

/// A member, an admitted node or a restore drill outside the regions that were allowed at the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// As in [`Holding::name`].
    pub name: String,
    /// Empty for a certificate without a region.
    pub region: String,
    /// The regions that were allowed.
    pub allowed: BTreeSet<String>,
    /// The beginning of the violation.
    pub since: Moment,
}

/// Whether a key has stayed inside the regions of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PinVerdict {
    /// The last part of the key's ARN.
    pub key_id: String,
    /// The name of the rule.
    pub rule: String,
    /// The regions of the rule.
    pub regions: BTreeSet<String>,
    /// The beginning of the pin.
    pub since: Moment,
    /// The end of the pin, or a change of the rule's regions.
    pub until: Option<Moment>,
    /// Concerns only this key and this rule.
    pub verdict: Verdict,
    /// The regions outside the rule in which the key could have been.
    pub outside: BTreeSet<String>,
}

/// An import of key material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Import {
    /// The last part of the key's ARN.
    pub key_id: String,
    /// The importer.
    pub principal: String,
    /// The importer's address, as the node saw it.
    pub source_address: String,
    /// The entry of the import.
    pub at: Moment,
}

/// The verified backups at one location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupLocation {
    /// As reported by the node or the principal that made the backups.
    pub location: String,
    /// The number of backups.
    pub count: usize,
    /// The entry of the oldest backup.
    pub first: Moment,
    /// The entry of the newest backup.
    pub last: Moment,
}

impl Verdict {
    pub(super) fn new(is_violated: bool, is_incomplete: bool) -> Self {
        match (is_violated, is_incomplete) {
            (true, _) => Self::Violated,
            (false, true) => Self::Incomplete,
            (false, false) => Self::Ok,
        }
    }
}

/// The first violation of each holding. A list binds only the holders of its period, so a node that
/// has left before is no violation.
pub(super) fn find_violations(holdings: &[Holding], lists: &[AllowedRegions]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for holding in holdings {
        let Some(region) = &holding.region else { continue };
        let broken = lists.iter().find(|list| {
            let since = list.since.index.max(holding.since.index);
            let is_there =
                since == holding.since.index || holding.left.is_none_or(|left| left.index > since);
            is_there
                && list.until.is_none_or(|until| until.index > since)
                && !list.regions.contains(region)
        });
        violations.extend(broken.map(|list| Violation {
            name: holding.name.clone(),
            region: region.clone(),
            allowed: list.regions.clone(),
            since: std::cmp::max_by_key(list.since, holding.since, |moment| moment.index),
        }));
    }
    violations
}

/// Judges a pin by the `holdings` that reach the key, and by the other `copies`. A present pin
/// covers the whole life of the key, because a new rule cannot recall material. A former pin covers
/// only its own period.
pub(super) fn judge_pin<'a>(
    key_id: &str,
    pin: &Pin,
    holdings: impl Iterator<Item = &'a Holding>,
    copies: &[OtherCopy<'_>],
    has_log_gap: bool,
) -> PinVerdict {
    let (mut outside, mut is_incomplete) = (BTreeSet::new(), has_log_gap);
    for holding in holdings {
        let overlaps =
            |end: Moment| holding.since.index < end.index && holding.reaches(pin.since.index);
        if pin.until.is_none_or(overlaps) {
            is_incomplete = is_incomplete || Gap::of(holding).is_some();
            let region = holding.known_region().filter(|it| !pin.border.regions.contains(*it));
            outside.extend(region.map(str::to_owned));
        }
    }
    let is_in_time = |since_ms: u64| pin.until.is_none_or(|end| since_ms <= end.time_ms);
    for copy in copies.iter().filter(|it| pin.binds_copies && is_in_time(it.holder.since_ms)) {
        is_incomplete = is_incomplete || copy.gap.is_some() || copy.has_log_gap;
        for holding in copy.holdings.iter().filter(|it| is_in_time(it.since.time_ms)) {
            is_incomplete = is_incomplete || Gap::of(holding).is_some();
            let region = holding.known_region().filter(|it| !pin.border.regions.contains(*it));
            outside.extend(region.map(str::to_owned));
        }
        // Without the export, the copy is in at least one of the approved regions.
        if !copy.holder.has_export && copy.holder.regions.is_disjoint(&pin.border.regions) {
            outside.extend(copy.holder.regions.iter().cloned());
        }
    }
    PinVerdict {
        key_id: key_id.to_owned(),
        rule: pin.border.rule.clone(),
        regions: pin.border.regions.clone(),
        since: pin.since,
        until: pin.until,
        verdict: Verdict::new(!outside.is_empty(), is_incomplete),
        outside,
    }
}

/// Sums up the backups from the entry `first` on.
pub(super) fn sum_backups(
    backups: &BTreeMap<String, Vec<Moment>>,
    first: u64,
) -> Vec<BackupLocation> {
    let mut locations = Vec::new();
    for (location, all) in backups {
        let later = &all[all.partition_point(|at| at.index < first)..];
        if let (Some(&first), Some(&last)) = (later.first(), later.last()) {
            let (location, count) = (location.clone(), later.len());
            locations.push(BackupLocation { location, count, first, last });
        }
    }
    locations
}
