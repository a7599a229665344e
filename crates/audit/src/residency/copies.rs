//! Joins the logs of several domains: finds all copies of a key, and the evidence for each copy.
//!
//! Material leaves a domain only after an audit entry that names the receiver. So the list of
//! copies is complete once every domain on the list has its log among the evidence. Indexes order
//! only the entries of one log, so this module compares the cluster times of different domains.

use std::collections::BTreeSet;

use serde::Serialize;

use super::gap::Gap;
use super::holdings::{Cause, Holding};
use super::keys::{KeyHistory, Keys};
use super::links::KnownCopy;

/// The tolerated difference between the clocks of two domains, where an error would hide a holder.
const CLOCK_SKEW_MS_MAX: u64 = 15 * 60_000;

/// Another domain that has or had a copy. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CopyHolder {
    /// The name of the domain.
    pub domain: String,
    /// The permanent id, if a log has the id.
    pub domain_id: Option<String>,
    /// Whether the log of the domain is among the evidence.
    pub has_export: bool,
    /// With an export, the regions of the domain's holders. Otherwise the approved regions of the
    /// links to the domain.
    pub regions: BTreeSet<String>,
    /// The first entry about the copy, in any log.
    pub since_ms: u64,
    /// From the log of the domain.
    pub destroyed_ms: Option<u64>,
    /// The list of copies lacks the copy since then. A detached copy keeps working.
    pub unlisted_ms: Option<u64>,
    /// A link to the domain was removed. The copy keeps working.
    pub link_removed_ms: Option<u64>,
    /// The number of keys. For several keys, a copy ends with the last key.
    pub keys: usize,
}

/// The facts of one log that matter to the other logs.
pub(super) struct LogFacts<'a> {
    pub(super) name: &'a str,
    pub(super) id: Option<&'a str>,
    /// The time of the last checkpoint.
    pub(super) end_ms: u64,
    pub(super) keys: &'a Keys,
    pub(super) holdings: Vec<Holding>,
    /// Whether entries are missing or unreadable.
    pub(super) has_log_gap: bool,
}

/// A copy of one key in another domain.
pub(super) struct OtherCopy<'a> {
    pub(super) holder: CopyHolder,
    /// The machines that reach the key. Empty without an export.
    pub(super) holdings: Vec<&'a Holding>,
    /// A missing or outdated export.
    pub(super) gap: Option<Gap>,
    pub(super) has_log_gap: bool,
}

impl LogFacts<'_> {
    /// Whether this log or any of `logs` shows a copy of the key in this domain.
    pub(super) fn has_copy(&self, key_id: &str, logs: &[Self]) -> bool {
        self.keys.by_id.contains_key(key_id) || self.known_copies(key_id, logs).next().is_some()
    }

    /// The index from which the machines of this domain count for the key. All machines count if
    /// the entry of the key's first arrival is absent, or may be among the lost entries of a
    /// recovery.
    pub(super) fn first_index(&self, key_id: &str, logs: &[Self]) -> u64 {
        let Some(key) = self.keys.by_id.get(key_id) else { return 0 };
        let created = key.created.map_or(0, |created| created.index);
        let known_ms = self.known_copies(key_id, logs).map(|it| it.since.time_ms).min();
        let may_have_lost_arrival = |holding: &Holding| {
            let end_ms = holding.left.map_or(u64::MAX, |left| left.time_ms);
            holding.cause == Cause::LostEntries
                && !holding.reaches(created)
                && known_ms.is_some_and(|ms| ms <= end_ms.saturating_add(CLOCK_SKEW_MS_MAX))
        };
        match key.replication.is_received && self.holdings.iter().any(may_have_lost_arrival) {
            true => 0,
            false => created,
        }
    }

    fn known_copies<'a>(
        &'a self,
        key_id: &'a str,
        logs: &'a [Self],
    ) -> impl Iterator<Item = &'a KnownCopy> {
        all_known_copies(key_id, logs).filter(|it| it.is_of(self.name, self.id))
    }

    fn describe_copy<'a>(&'a self, key_id: &str, logs: &[Self]) -> OtherCopy<'a> {
        let first = self.first_index(key_id, logs);
        let holdings: Vec<_> = self.holdings.iter().filter(|it| it.reaches(first)).collect();
        let key = self.keys.by_id.get(key_id);
        let known_copies: Vec<_> = self.known_copies(key_id, logs).collect();
        let mut holder = CopyHolder::of(self.name, &known_copies, key);
        holder.domain_id = self.id.map(str::to_owned);
        holder.has_export = true;
        holder.regions =
            holdings.iter().filter_map(|it| it.known_region()).map(str::to_owned).collect();
        // If this log has the key, only a later sending of material matters.
        let is_later = |it: &&KnownCopy| {
            it.last_sent.time_ms > self.end_ms && (key.is_none() || it.last_sent != it.since)
        };
        let is_outdated = known_copies.iter().any(is_later);
        let gap = is_outdated.then(|| Gap::outdated_export(self.name, self.end_ms));
        let gap = gap.or_else(|| self.keys.find_gap(key_id));
        OtherCopy { holder, holdings, gap, has_log_gap: self.has_log_gap }
    }
}

/// The copies of a key in all domains except `logs[own]`.
pub(super) fn find_copies<'a>(
    key_id: &str,
    own: usize,
    logs: &'a [LogFacts<'_>],
) -> Vec<OtherCopy<'a>> {
    let mut copies = Vec::new();
    for (position, log) in logs.iter().enumerate() {
        if position != own && log.has_copy(key_id, logs) {
            copies.push(log.describe_copy(key_id, logs));
        }
    }
    let lacks_log = |it: &&KnownCopy| !logs.iter().any(|log| it.is_of(log.name, log.id));
    let mut rest: Vec<_> = all_known_copies(key_id, logs).filter(lacks_log).collect();
    // A copy without an id joins a copy with an id.
    rest.sort_by_key(|it| (it.domain_id.is_none(), it.since.time_ms));
    while let Some(&first) = rest.first() {
        let (name, id) = (first.domain.as_str(), first.domain_id.as_deref());
        let same: Vec<_> = rest.extract_if(.., |it| it.is_of(name, id)).collect();
        let is_ambiguous = logs.iter().any(|log| log.name == name);
        copies.push(OtherCopy {
            holder: CopyHolder::of(name, &same, None),
            holdings: Vec::new(),
            gap: Some(Gap::missing_export(name, id.filter(|_| is_ambiguous))),
            has_log_gap: false,
        });
    }
    copies
}

fn all_known_copies<'a>(
    key_id: &'a str,
    logs: &'a [LogFacts<'_>],
) -> impl Iterator<Item = &'a KnownCopy> {
    let keys = logs.iter().filter_map(move |log| log.keys.by_id.get(key_id));
    keys.flat_map(|key| &key.replication.known_copies)
}

impl CopyHolder {
    /// `key` is from the log of the domain itself.
    fn of(domain: &str, known_copies: &[&KnownCopy], key: Option<&KeyHistory>) -> Self {
        let created = key.and_then(|key| key.created);
        let beginnings = known_copies.iter().map(|it| it.since).chain(created);
        let unlisted: Option<Vec<_>> = known_copies.iter().map(|it| it.unlisted).collect();
        let removals = known_copies.iter().filter_map(|it| it.link_removed);
        Self {
            domain: domain.to_owned(),
            domain_id: known_copies.iter().find_map(|it| it.domain_id.clone()),
            has_export: false,
            regions: known_copies.iter().flat_map(|it| &it.regions).cloned().collect(),
            since_ms: beginnings.map(|at| at.time_ms).min().unwrap_or_default(),
            destroyed_ms: key.and_then(|key| key.destroyed).map(|at| at.time_ms),
            unlisted_ms: unlisted.into_iter().flatten().map(|at| at.time_ms).max(),
            link_removed_ms: removals.map(|at| at.time_ms).min(),
            keys: 1,
        }
    }

    /// Adds the copy of a further key to the `holders` of a report.
    pub(super) fn add_to(self, holders: &mut Vec<Self>) {
        let is_same = |it: &&mut Self| it.domain == self.domain && it.domain_id == self.domain_id;
        let Some(known) = holders.iter_mut().find(is_same) else { return holders.push(self) };
        let last = |a: Option<u64>, b: Option<u64>| a.zip(b).map(|(a, b)| a.max(b));
        known.regions.extend(self.regions);
        known.since_ms = known.since_ms.min(self.since_ms);
        known.destroyed_ms = last(known.destroyed_ms, self.destroyed_ms);
        known.unlisted_ms = last(known.unlisted_ms, self.unlisted_ms);
        known.link_removed_ms = known.link_removed_ms.or(self.link_removed_ms);
        known.keys += 1;
    }
}
