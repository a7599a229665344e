//! Everything that the report takes from the audit log, in one pass.

use std::collections::BTreeMap;

use conclave_audit::action::AuditAction;
use conclave_audit::aliases::AliasHistory;
use conclave_audit::archive::Summary;
use conclave_audit::parameters::{
    APPROVED_BY, MADE_WITH_SHARES, OPERATORS, SHARES, Step, parameter,
};
use conclave_audit::repeats::RepeatDetector;
use conclave_proto::audit::{Entry, Outcome};

use super::attention::Attention;
use super::changes::Changes;
use super::outside::Exposures;
use crate::access::{Model, PolicyHistory};
use crate::audit::outcome;
use crate::drill::format_ms;
use crate::text::utc;
use crate::usage::{Coverage, Usage, baseline_start_ms};

/// The parameters with the numbers of operator shares.
const SHARE_PARAMETERS: [&str; 4] = [OPERATORS, APPROVED_BY, SHARES, MADE_WITH_SHARES];

/// A fold over the whole log, for the period from `since_ms` on.
#[derive(Default)]
pub struct LogEvidence {
    pub(super) since_ms: u64,
    pub(super) coverage: Coverage,
    pub(super) usage: Usage,
    /// Summaries have counted the entries before this index.
    summarized: u64,
    pub(super) policies: PolicyHistory,
    pub(super) aliases: AliasHistory,
    pub(super) attention: Attention,
    pub(super) changes: Changes,
    pub(super) exposures: Exposures,
    pub(super) dual_control: Vec<[String; 6]>,
    /// By id. A drill without a result keeps the row of its start.
    pub(super) drills: BTreeMap<String, [String; 7]>,
    /// The times of the verified backups, by location.
    pub(super) backups: BTreeMap<String, Vec<u64>>,
    backup_repeats: RepeatDetector,
    pub(super) failed_backups: Vec<[String; 3]>,
}

impl LogEvidence {
    /// An empty fold.
    pub fn new(since_ms: u64) -> Self {
        Self { since_ms, ..Self::default() }
    }

    /// Takes the next entry, and ignores a repeated entry.
    pub fn add(&mut self, index: u64, entry: &Entry) {
        if self.coverage.add(index, entry) {
            self.fold(index, entry);
        }
    }

    /// Like [`Self::add`], but only counts an entry that is about other accounts than the model's.
    pub fn add_for(&mut self, model: &Model, index: u64, entry: &Entry) {
        if index < self.summarized {
            self.usage.remember(entry);
        } else if self.coverage.add(index, entry) && model.is_concerned_by(entry) {
            self.fold(index, entry);
        }
    }

    /// Like [`Self::add_for`], for all entries of the next archived file.
    pub fn add_summary(&mut self, model: &Model, summary: &Summary) {
        self.coverage.add_range(summary.link.entries.clone(), summary.link.first_ms);
        self.summarized = summary.link.entries.end;
        for (place, entry) in summary.entries() {
            self.coverage.add_event(entry);
            if model.is_concerned_by(entry) {
                self.fold(place.index, entry);
            }
        }
        let start_ms = baseline_start_ms(self.since_ms);
        self.usage.cover_from(start_ms.max(summary.link.first_ms));
        for (tally, pattern) in summary.tallies() {
            if pattern.time_ms >= start_ms && model.is_concerned_by(pattern) {
                self.usage.add_many(pattern, tally.entries, tally.repeats);
            }
        }
    }

    /// Takes the next entry of a further account's listing, which skips the entries of the others.
    pub fn add_listed(&mut self, index: u64, entry: &Entry) {
        self.fold(index, entry);
    }

    /// Ends a listing, with the start and the gaps of the whole log.
    pub fn end_listing(&mut self, coverage: Coverage) {
        self.usage.cover_from(baseline_start_ms(self.since_ms).max(coverage.start_ms()));
        self.coverage = coverage;
    }

    fn fold(&mut self, index: u64, entry: &Entry) {
        self.policies.add(entry);
        self.aliases.add(entry);
        self.exposures.add(index, entry);
        self.attention.add_entry(index, entry, entry.time_ms >= self.since_ms);
        match baseline_start_ms(self.since_ms) {
            _ if index < self.summarized => {}
            start_ms if entry.time_ms < start_ms => self.usage.cover_from(start_ms),
            _ => self.usage.add(entry),
        }
        if entry.time_ms >= self.since_ms {
            self.changes.add(index, entry);
            self.add_backup_or_drill(entry);
            self.add_dual_control(index, entry);
        }
    }

    fn add_backup_or_drill(&mut self, entry: &Entry) {
        let Entry { time_ms, principal, .. } = entry;
        let text = |name| parameter(entry, name).unwrap_or_default().to_owned();
        let duration = |name| format_ms(text(name).parse().ok());
        match (AuditAction::of(entry), entry.outcome(), Step::of(entry)) {
            (Some(AuditAction::CreateBackup), Outcome::Success, Some(Step::Verified))
                if !self.backup_repeats.is_repeat(entry) =>
            {
                self.backups.entry(text("location")).or_default().push(*time_ms)
            }
            (Some(AuditAction::CreateBackup), Outcome::Refused, _) => {
                self.failed_backups.push([utc(*time_ms), principal.clone(), entry.reason.clone()])
            }
            (Some(AuditAction::RunDrill), Outcome::Success, Some(Step::Start | Step::Finish)) => {
                let verdict = parameter(entry, "verdict").unwrap_or("no result").to_owned();
                let rpo = parameter(entry, "lostWrites")
                    .map_or_else(|| duration("backupAgeMs"), |lost| format!("{lost} writes lost"));
                let row = [
                    utc(*time_ms),
                    text("kind"),
                    verdict,
                    duration("rtoMs"),
                    rpo,
                    principal.clone(),
                    text("reportSha256"),
                ];
                self.drills.insert(text("drill"), row);
            }
            _ => {}
        }
    }

    fn add_dual_control(&mut self, index: u64, entry: &Entry) {
        let signatures = entry.approval.iter().flat_map(|approval| &approval.signatures);
        let mut consent: Vec<String> = signatures.map(|it| it.approver.clone()).collect();
        let shares = SHARE_PARAMETERS
            .iter()
            .find_map(|name| parameter(entry, name).filter(|it| !it.is_empty()));
        consent.extend(shares.map(|numbers| format!("operator shares {numbers}")));
        if !consent.is_empty() {
            let mut request = vec![entry.action.as_str()];
            request.extend(entry.resources.iter().map(|it| it.rsplit(':').next().unwrap_or(it)));
            self.dual_control.push([
                utc(entry.time_ms),
                entry.principal.clone(),
                request.join(" "),
                consent.join(", "),
                outcome(entry).to_owned(),
                index.to_string(),
            ]);
        }
    }
}
