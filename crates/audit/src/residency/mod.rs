//! The evidence for `conclave residency report`: which machines, in which regions, could ever have
//! held a key.
//!
//! A [`DomainHistory`] is a fold over the entries of one domain's log. The memory grows with the
//! keys, the nodes and the backups, but not with the uses of keys. The fold verifies no hash, so
//! show a report only after the [`Verifier`](crate::Verifier) has accepted the same entries.
//!
//! The fold errs on one side: a report may name a machine that never saw the key, but either names
//! every machine that could have, or has a [`Gap`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use conclave_proto::audit::{Entry, Outcome};

mod fields;
mod gap;
mod holdings;
mod keys;
mod report;

pub use fields::Moment;
use fields::{items, members, number, parameter};
pub use gap::{Gap, GapKind};
use holdings::Holdings;
pub use holdings::{Cause, Holding};
pub use keys::UnknownKey;
use keys::{KeyHistory, Keys, key_id};
pub use report::{
    AllowedRegions, BackupLocation, DomainReport, Import, KeyFacts, LIMITS, PinVerdict, Verdict,
    Violation,
};
use report::{find_violations, judge_pin, sum_backups};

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
        if is_success && entry.action == "Init" {
            self.add_founders(entry, at);
        }
        // Only an open node can write an entry, whatever the outcome.
        self.holdings.observe(&entry.node, &entry.region, at);
        if is_success && self.apply(entry, at).is_none() {
            self.unreadable.entry(entry.action.clone()).or_insert(at.index);
        }
    }

    /// Notes that the log goes on at `index`, as the header of an export states.
    pub fn skip_to(&mut self, index: u64) {
        if index > self.size {
            self.missing.push(self.size..index);
            self.size = index;
        }
    }

    /// The report on the whole domain.
    pub fn report(&self) -> DomainReport {
        self.build_report(None, self.keys.by_id.iter())
    }

    /// The report on the key `name`: an id, an alias with `alias/`, or the ARN of either.
    ///
    /// # Errors
    /// If the log lacks the key. An unknown id is no error if entries are missing.
    pub fn report_key(&self, name: &str) -> Result<DomainReport, UnknownKey> {
        let key_id = self.keys.resolve(name)?;
        let key = self.keys.by_id.get_key_value(&key_id);
        if key.is_none() && self.missing.is_empty() {
            return Err(UnknownKey::Id(key_id));
        }
        let facts = KeyFacts {
            aliases: self.keys.aliases_of(&key_id),
            created: key.and_then(|(_, key)| key.created),
            destroyed: key.and_then(|(_, key)| key.destroyed),
            key_id,
        };
        Ok(self.build_report(Some(facts), key.into_iter()))
    }

    fn add_founders(&mut self, entry: &Entry, at: Moment) {
        for node in &entry.resources {
            let region = members(entry).find(|(name, _)| name == node).map(|(_, region)| region);
            self.holdings.add_founder(node, region, at);
        }
    }

    /// Takes a successful entry. Returns `None` if the entry cannot be interpreted.
    fn apply(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let (step, region) = (parameter(entry, "step"), parameter(entry, "region"));
        let node = entry.resources.first();
        match (entry.action.as_str(), step.unwrap_or_default()) {
            ("Init", _) => self.allow(items(entry, "regions"), at),
            ("SetPlacement", "commit") => {
                members(entry)
                    .for_each(|(node, region)| self.holdings.set_record(node, region, at));
                self.allow(Some(items(entry, "regions")).filter(|it| !it.is_empty())?, at);
            }
            ("Open", _) => {
                let record = parameter(entry, "memberRegion").unwrap_or(&entry.region);
                self.holdings.reopen(&entry.node, &entry.region, record, at);
            }
            ("SetNodeLocation", "commit") => {
                if let Some(region) = region {
                    self.holdings.set_record(node?, region, at);
                }
            }
            ("AddNodes", "admit") => self.holdings.admit(node?, region, at),
            ("AddNodes", "resume") => self.holdings.resume_admission(node?, region, at),
            (_, "forget admission") => self.holdings.remove(node?, at),
            (_, "begin") if parameter(entry, "compromised") == Some("true") => {
                self.holdings.add_theft(node?, at);
            }
            ("RecoverDomain", "deal") => self.holdings.lose_entries(at, at),
            ("RecoverDomain", "commit") => self.recover(entry, at),
            // Every procedure that deals a root key commits with these parameters.
            (_, "commit") if number(entry, "epoch").and(number(entry, "threshold")).is_some() => {
                self.holdings.deal(&entry.node, &entry.region, &entry.resources, at);
            }
            ("RotateDomainKey", _) => self.holdings.rotate_domain_key(at),
            ("RunDrill", _) if parameter(entry, "kind") == Some("restore") => {
                self.holdings.add_drill(parameter(entry, "drill")?, &entry.principal, region, at);
            }
            ("CreateBackup", "begin") => self.backup_starts.push(at.index),
            ("CreateBackup", "verified") => {
                self.backups.entry(parameter(entry, "location")?.to_owned()).or_default().push(at);
            }
            ("ImportKeyMaterial", _) => self.imports.push(Import {
                key_id: key_id(entry)?.to_owned(),
                principal: entry.principal.clone(),
                source_address: entry.source_address.clone(),
                at,
            }),
            ("CreateKey", _) => self.keys.create(entry, at)?,
            ("TagResource" | "UntagResource", _) => self.keys.change_tags(entry, at)?,
            ("DestroyKey", _) => self.keys.destroy(entry, at)?,
            ("CreateAlias" | "UpdateAlias", _) => self.keys.set_alias(entry)?,
            ("DeleteAlias", _) => self.keys.delete_alias(entry)?,
            ("PutResidencyRules", _) => self.keys.put_rules(entry, at)?,
            // This version refuses the operation, and cannot follow a key into another domain.
            ("ReplicateKey", _) => return None,
            _ => {}
        }
        Some(())
    }

    fn recover(&mut self, entry: &Entry, at: Moment) {
        let source = Moment {
            index: number(entry, "sourceAuditSize").unwrap_or(at.index),
            time_ms: number(entry, "sourceTimeMs").unwrap_or(at.time_ms),
        };
        self.holdings.lose_entries(source, at);
        // The node has had the root key since `recover begin`.
        let time_ms = number(entry, "madeMs").unwrap_or(at.time_ms).min(at.time_ms);
        self.holdings.recover(&entry.node, &entry.region, source.index, Moment { time_ms, ..at });
        if let Some(list) = self.allowed.last() {
            self.allow(&list.regions | &items(entry, "addRegion"), at);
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

    fn build_report<'a>(
        &self,
        key: Option<KeyFacts>,
        keys: impl Iterator<Item = (&'a String, &'a KeyHistory)>,
    ) -> DomainReport {
        let first = key.as_ref().and_then(|key| key.created).map_or(0, |created| created.index);
        let mut holders = self.holdings.to_list();
        holders.retain(|holding| holding.reaches(first));

        let mut gaps: Vec<Gap> = self.missing.iter().map(Gap::missing_entries).collect();
        gaps.extend(self.unreadable.iter().map(|(action, at)| Gap::unreadable_entry(*at, action)));
        let mut pins = Vec::new();
        for (id, key) in keys {
            let created = key.created.map_or(0, |created| created.index);
            for pin in &key.pins {
                let reaching = holders.iter().filter(|holding| holding.reaches(created));
                pins.push(judge_pin(id, pin, reaching, !gaps.is_empty()));
            }
        }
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
            violations,
            pins,
            gaps,
            backups,
        }
    }
}
