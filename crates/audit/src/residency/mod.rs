//! The evidence for `conclave residency report`: which machines, in which regions, could ever have
//! held a key.
//!
//! A [`DomainHistory`] is a fold over the entries of one domain's log. The memory grows with the
//! keys, the nodes and the backups, but not with the uses of keys. The fold verifies no hash, so
//! show a report only after the [`Verifier`](crate::Verifier) has accepted the same entries.
//! [`report_domains`] joins the histories of linked domains.
//!
//! The fold errs on one side: a report may name a machine that never saw the key, but either names
//! every machine that could have, or has a [`Gap`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use conclave_proto::audit::{Entry, Outcome};

mod copies;
mod fields;
mod gap;
mod holdings;
mod keys;
mod links;
mod report;

pub use copies::CopyHolder;
use copies::{LogFacts, find_copies};
pub use fields::Moment;
use fields::{items, members, number};
pub use gap::{Gap, GapKind};
use holdings::Holdings;
pub use holdings::{Cause, Holding};
pub use keys::UnknownKey;
use keys::{Keys, key_id};
pub use report::{
    AllowedRegions, BackupLocation, DomainReport, Import, KeyFacts, LIMITS, PinVerdict, Verdict,
    Violation,
};
use report::{find_violations, judge_pin, sum_backups};

use crate::action::AuditAction;
use crate::archive::Summary;
use crate::parameters::{COMPROMISED, LOSSLESS, REPLICA_REGION, Step, parameter};

/// The verified log of one of several linked domains.
#[derive(Debug)]
pub struct DomainLog {
    /// The name of the domain.
    pub name: String,
    /// The permanent id of the domain, in hexadecimal digits.
    pub id: String,
    /// The time of the last checkpoint, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// The fold over the entries.
    pub history: DomainHistory,
}

/// Reports on the key `name` in each domain with a copy, or without a name on all keys of all
/// `logs`. Returns each report with the position of its log. The worst verdict is the result.
///
/// An alias counts in the first log that has the alias, and the report of that log comes first.
///
/// # Errors
/// If no log has the key.
pub fn report_domains(
    logs: &[DomainLog],
    name: Option<&str>,
) -> Result<Vec<(usize, DomainReport)>, UnknownKey> {
    let facts: Vec<_> = logs.iter().map(DomainLog::to_facts).collect();
    let report = |at: usize, id: Option<&str>| (at, logs[at].history.build_report(id, at, &facts));
    let Some(name) = name else { return Ok((0..logs.len()).map(|at| report(at, None)).collect()) };
    let mut first_error = None;
    for (first, log) in logs.iter().enumerate() {
        match log.history.resolve(name) {
            Ok(id) => {
                let others =
                    (0..logs.len()).filter(|at| *at != first && facts[*at].has_copy(&id, &facts));
                let positions = [first].into_iter().chain(others);
                return Ok(positions.map(|at| report(at, Some(&id))).collect());
            }
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    Err(first_error.unwrap_or_else(|| UnknownKey::Id(name.to_owned())))
}

impl DomainLog {
    fn to_facts(&self) -> LogFacts<'_> {
        let (name, id) = (self.name.as_str(), Some(self.id.as_str()));
        LogFacts { name, id, end_ms: self.end_ms, ..self.history.to_facts() }
    }
}

/// The facts about residency in the log of one domain.
#[derive(Debug, Default)]
pub struct DomainHistory {
    /// The index of the next entry.
    size: u64,
    missing: Vec<Range<u64>>,
    /// The first entry of each action that the fold could not interpret.
    unreadable: BTreeMap<String, u64>,
    holdings: Holdings,
    keys: Keys,
    allowed: Vec<AllowedRegions>,
    imports: Vec<Import>,
    /// The verified backups, by location.
    backups: BTreeMap<String, Vec<Moment>>,
    /// The indexes of the entries with which a backup began.
    backup_starts: Vec<u64>,
}

impl DomainHistory {
    /// Takes the next entry. Skips a repeated entry, because exports may overlap.
    pub fn push(&mut self, at: Moment, entry: &Entry) {
        if at.index < self.size {
            return;
        }
        self.skip_to(at.index);
        self.size = at.index.saturating_add(1);
        let is_success = entry.outcome() == Outcome::Success;
        let action = AuditAction::of(entry);
        if is_success && action == Some(AuditAction::Init) {
            self.add_founders(entry, at);
        }
        // Only an open node can write an entry, whatever the outcome.
        self.holdings.observe(&entry.node, &entry.region, at);
        let is_message = action == Some(AuditAction::SynchronizeMultiRegionKey)
            && parameter(entry, "Step") == Some("receive");
        let is_whole_log = self.missing.is_empty();
        if (is_message && self.keys.receive(entry, at, is_whole_log).is_none())
            || (is_success && self.apply(entry, at).is_none())
        {
            self.unreadable.entry(entry.action.clone()).or_insert(at.index);
        }
    }

    /// Takes the summary of the next archived file, which has every entry that tells the fold
    /// something new.
    pub fn push_summary(&mut self, summary: &Summary) {
        self.skip_to(summary.link.entries.start);
        for (place, entry) in summary.entries() {
            self.size = self.size.max(place.index);
            self.push(Moment { index: place.index, time_ms: place.time_ms }, entry);
        }
        self.size = self.size.max(summary.link.entries.end);
    }

    /// Notes that the log goes on at `index`, as the header of an export states.
    pub fn skip_to(&mut self, index: u64) {
        if index > self.size {
            self.missing.push(self.size..index);
            self.size = index;
        }
    }

    /// The report on the whole domain, from this log alone.
    pub fn report(&self) -> DomainReport {
        self.build_report(None, 0, &[self.to_facts()])
    }

    /// The report on the key `name`, from this log alone. The name is an id, an alias with
    /// `alias/`, or the ARN of either.
    ///
    /// # Errors
    /// If the log lacks the key. An unknown id is no error if entries are missing.
    pub fn report_key(&self, name: &str) -> Result<DomainReport, UnknownKey> {
        Ok(self.build_report(Some(&self.resolve(name)?), 0, &[self.to_facts()]))
    }

    fn resolve(&self, name: &str) -> Result<String, UnknownKey> {
        let key_id = self.keys.resolve(name)?;
        match self.keys.by_id.contains_key(&key_id) || !self.missing.is_empty() {
            true => Ok(key_id),
            false => Err(UnknownKey::Id(key_id)),
        }
    }

    fn to_facts(&self) -> LogFacts<'_> {
        LogFacts {
            name: self.keys.domain_name(),
            id: None,
            end_ms: u64::MAX,
            keys: &self.keys,
            holdings: self.holdings.to_list(),
            has_log_gap: !self.missing.is_empty() || !self.unreadable.is_empty(),
        }
    }

    fn add_founders(&mut self, entry: &Entry, at: Moment) {
        for node in &entry.resources {
            let region = members(entry).find(|(name, _)| name == node).map(|(_, region)| region);
            self.holdings.add_founder(node, region, at);
        }
    }

    /// Takes a successful entry. Returns `None` if the entry cannot be interpreted.
    fn apply(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        use AuditAction as A;
        let region = parameter(entry, "region");
        let node = entry.resources.first();
        match (AuditAction::of(entry), Step::of(entry)) {
            (Some(A::Init), _) => self.allow(items(entry, "regions"), at),
            (Some(A::SetPlacement), Some(Step::Commit)) => {
                members(entry)
                    .for_each(|(node, region)| self.holdings.set_record(node, region, at));
                self.allow(Some(items(entry, "regions")).filter(|it| !it.is_empty())?, at);
            }
            (Some(A::Open), _) => {
                let record = parameter(entry, "memberRegion").unwrap_or(&entry.region);
                self.holdings.reopen(&entry.node, &entry.region, record, at);
            }
            (Some(A::SetNodeLocation), Some(Step::Commit)) => {
                if let Some(region) = region {
                    self.holdings.set_record(node?, region, at);
                }
            }
            (Some(A::AddNodes), Some(Step::Admit)) => self.holdings.admit(node?, region, at),
            (Some(A::AddNodes), Some(Step::Resume)) => {
                self.holdings.resume_admission(node?, region, at)
            }
            (_, Some(Step::ForgetAdmission)) => self.holdings.remove(node?, at),
            (_, Some(Step::Begin)) if parameter(entry, COMPROMISED) == Some("true") => {
                self.holdings.add_theft(node?, at);
            }
            (Some(A::RecoverDomain), Some(Step::Deal)) => self.lose_entries(entry, at, at),
            (Some(A::RecoverDomain), Some(Step::Commit)) => self.recover(entry, at),
            // Every procedure that deals a root key commits with these parameters.
            (_, Some(Step::Commit))
                if number(entry, "epoch").and(number(entry, "threshold")).is_some() =>
            {
                self.holdings.deal(&entry.node, &entry.region, &entry.resources, at);
            }
            (Some(A::RotateDomainKey), _) => self.holdings.rotate_domain_key(at),
            (Some(A::RunDrill), _) if parameter(entry, "kind") == Some("restore") => {
                self.holdings.add_drill(parameter(entry, "drill")?, &entry.principal, region, at);
            }
            (Some(A::CreateBackup), Some(Step::Begin)) => self.backup_starts.push(at.index),
            (Some(A::CreateBackup), Some(Step::Verified)) => {
                self.backups.entry(parameter(entry, "location")?.to_owned()).or_default().push(at);
            }
            (Some(A::ImportKeyMaterial | A::ImportTransitKey), _) => self.imports.push(Import {
                key_id: key_id(entry)?.to_owned(),
                principal: entry.principal.clone(),
                source_address: entry.source_address.clone(),
                at,
            }),
            (Some(A::CreateKey | A::MigrateKey), _) => self.keys.create(entry, at)?,
            (Some(A::RestoreKey), _) => self.keys.restore(entry, at)?,
            (Some(A::TagResource | A::UntagResource), _) => self.keys.change_tags(entry, at)?,
            (Some(A::DestroyKey), _) => self.keys.destroy(entry, at)?,
            (Some(A::CreateAlias | A::UpdateAlias | A::DeleteAlias | A::MigrateAlias), _) => {
                self.keys.change_alias(entry)?;
            }
            (Some(A::PutResidencyRules), _) => self.keys.put_rules(entry, at)?,
            (Some(A::AddLink), _) => self.keys.add_link(entry)?,
            (Some(A::RemoveLink), _) => self.keys.remove_link(entry, at)?,
            (Some(A::ReplicateKey), _) => {
                self.keys.synchronize(Some(parameter(entry, REPLICA_REGION)?), entry, at)?;
            }
            (Some(A::UpdatePrimaryRegion), _) => self.keys.synchronize(None, entry, at)?,
            (Some(A::SynchronizeMultiRegionKey), _) => match parameter(entry, "Step")? {
                "check" | "pass" => {}
                "receive" | "settle" => self.keys.synchronize(None, entry, at)?,
                "send" | "answer" => {
                    self.keys.synchronize(Some(parameter(entry, "Link")?), entry, at)?;
                }
                _ => return None,
            },
            _ => {}
        }
        Some(())
    }

    fn recover(&mut self, entry: &Entry, at: Moment) {
        let source = Moment {
            index: number(entry, "sourceAuditSize").unwrap_or(at.index),
            time_ms: number(entry, "sourceTimeMs").unwrap_or(at.time_ms),
        };
        self.lose_entries(entry, source, at);
        self.keys.recovered_from = Some(source);
        // The node has had the root key since `recover begin`.
        let time_ms = number(entry, "madeMs").unwrap_or(at.time_ms).min(at.time_ms);
        // The entries of replayed changes are by the old group.
        let first_own = source.index.saturating_add(number(entry, "replayedChanges").unwrap_or(0));
        self.holdings.recover(&entry.node, &entry.region, first_own, Moment { time_ms, ..at });
        if let Some(list) = self.allowed.last() {
            self.allow(&list.regions | &items(entry, "addRegion"), at);
        }
    }

    /// After a lossless promotion, the old group has committed nothing beyond `source`, and so has
    /// admitted no further machine.
    fn lose_entries(&mut self, entry: &Entry, source: Moment, at: Moment) {
        if parameter(entry, LOSSLESS) != Some("true") {
            self.holdings.lose_entries(source, at);
        }
    }

    fn allow(&mut self, regions: BTreeSet<String>, at: Moment) {
        if regions.is_empty() || self.allowed.last().is_some_and(|list| list.regions == regions) {
            return;
        }
        if let Some(list) = self.allowed.last_mut() {
            list.until = Some(at);
        }
        self.allowed.push(AllowedRegions { regions, since: at, until: None });
    }

    fn describe_key(&self, key_id: &str) -> KeyFacts {
        let key = self.keys.by_id.get(key_id);
        let aliases = self.keys.aliases.aliases_of(key_id);
        let former = self.keys.aliases.predecessors_of(key_id).into_iter();
        KeyFacts {
            key_id: key_id.to_owned(),
            former_keys: former.map(|it| it.key_id.to_owned()).collect(),
            aliases,
            created: key.and_then(|key| key.created),
            destroyed: key.and_then(|key| key.destroyed),
            travelling_rules: key.map(|it| it.replication.rule_names.clone()).unwrap_or_default(),
        }
    }

    /// Reports on one key or on all keys. `logs[own]` has the facts of this log.
    fn build_report(
        &self,
        key_id: Option<&str>,
        own: usize,
        logs: &[LogFacts<'_>],
    ) -> DomainReport {
        let key = key_id.map(|id| self.describe_key(id));
        let first = key_id.map_or(0, |id| logs[own].first_index(id, logs));
        let mut holders = logs[own].holdings.clone();
        holders.retain(|holding| holding.reaches(first));

        let mut gaps: Vec<Gap> = self.missing.iter().map(Gap::missing_entries).collect();
        gaps.extend(self.unreadable.iter().map(|(action, at)| Gap::unreadable_entry(*at, action)));
        let (mut pins, mut copies) = (Vec::new(), Vec::new());
        let all_ids = self.keys.by_id.keys().map(String::as_str).take_while(|_| key_id.is_none());
        for id in key_id.into_iter().chain(all_ids) {
            let others = find_copies(id, own, logs);
            let own_gap = self.keys.find_gap(id);
            let has_gap = logs[own].has_log_gap || own_gap.is_some();
            gaps.extend(own_gap);
            for pin in self.keys.by_id.get(id).into_iter().flat_map(|key| &key.pins) {
                let created = logs[own].first_index(id, logs);
                let reaching = holders.iter().filter(|holding| holding.reaches(created));
                pins.push(judge_pin(id, pin, reaching, &others, has_gap));
            }
            for copy in others {
                gaps.extend(copy.gap.filter(|gap| !gaps.contains(gap)));
                copy.holder.add_to(&mut copies);
            }
        }
        copies.sort_by_key(|copy| copy.since_ms);
        // The missing entries explain such nodes.
        let is_news = |gap: &Gap| gap.kind != GapKind::UnexplainedNode || self.missing.is_empty();
        gaps.extend(holders.iter().filter_map(Gap::of).filter(is_news));
        holders.retain(|holding| !matches!(holding.cause, Cause::Theft | Cause::LostEntries));

        let violations = find_violations(&holders, &self.allowed);
        let is_violated = !violations.is_empty() || pins.iter().any(|it| !it.outside.is_empty());
        let backups = sum_backups(&self.backups, first);
        let begun = self.backup_starts.iter().filter(|index| **index >= first).count();
        let is_covered =
            |import: &&Import| key.as_ref().is_none_or(|it| it.key_id == import.key_id);
        DomainReport {
            verdict: Verdict::new(is_violated, !gaps.is_empty()),
            regions: holders.iter().filter_map(Holding::known_region).map(str::to_owned).collect(),
            allowed_regions: self.allowed.clone(),
            imports: self.imports.iter().filter(is_covered).cloned().collect(),
            backups_without_location: begun.saturating_sub(backups.iter().map(|it| it.count).sum()),
            key,
            holders,
            copies,
            violations,
            pins,
            gaps,
            backups,
        }
    }
}
