//! The parts of a period about which the audit log is silent.

use std::ops::Range;

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_proto::audit::{Entry, Outcome};

use crate::text::utc;

/// The start and the gaps of a log.
#[derive(Debug, Default)]
pub struct Coverage {
    start_ms: Option<u64>,
    /// The time at which each gap ends, with a description.
    gaps: Vec<(u64, String)>,
    next_index: u64,
}

impl Coverage {
    /// The start of the log for a further account, which lists only its own entries. The nodes keep
    /// the entries from `first_kept` on, and `oldest` is the account's oldest among them.
    pub fn of_account(first_kept: u64, oldest: &Entry) -> Self {
        let mut coverage = Self { start_ms: Some(oldest.time_ms), ..Self::default() };
        if AuditAction::of(oldest) != Some(AuditAction::CreateAccount) {
            coverage.add_gap(first_kept, oldest.time_ms, "--audit-archive nodes");
            coverage.next_index = first_kept + 1;
            coverage.add_event(oldest);
        }
        coverage
    }

    /// Takes the next entry of a pass over the log. Returns `false` for an entry that came before,
    /// because exports may overlap.
    pub fn add(&mut self, index: u64, entry: &Entry) -> bool {
        if index < self.next_index {
            return false;
        }
        self.add_range(index..index + 1, entry.time_ms);
        self.add_event(entry);
        true
    }

    /// Takes the next entries at once. The first of them has the time `first_ms`.
    pub fn add_range(&mut self, entries: Range<u64>, first_ms: u64) {
        self.add_gap(entries.start, first_ms, "--audit-archive");
        self.next_index = entries.end;
        self.start_ms.get_or_insert(first_ms);
    }

    /// Notes the unread entries before `end`, if any. `option` would let a command read them.
    fn add_gap(&mut self, end: u64, end_ms: u64, option: &str) {
        if end > self.next_index {
            let (first, last, time) = (self.next_index, end - 1, utc(end_ms));
            let gap = format!(
                "the entries {first} to {last}, before {time}, are archived or missing, and were not read; {option} adds an archive"
            );
            self.gaps.push((end_ms, gap));
        }
    }

    /// A log from `start_ms` on. Each of its `gaps` has the time of its end, and a description.
    pub fn with_gaps(start_ms: u64, gaps: Vec<(u64, String)>) -> Self {
        Self { start_ms: Some(start_ms), gaps, next_index: 0 }
    }

    /// Notes a migration or a recovery that a search has found.
    pub fn add_event(&mut self, entry: &Entry) {
        let cause = match AuditAction::of(entry) {
            _ if entry.outcome() != Outcome::Success => return,
            Some(AuditAction::MigrateDomain) => {
                "only the export of the old log has the requests before the migration"
            }
            Some(AuditAction::RecoverDomain) if Step::of(entry) == Some(Step::Commit) => {
                "the log may lack requests before the recovery"
            }
            _ => return,
        };
        self.gaps.push((entry.time_ms, format!("{cause} at {}", utc(entry.time_ms))));
    }

    /// The time of the oldest entry.
    pub fn start_ms(&self) -> u64 {
        self.start_ms.unwrap_or_default()
    }

    /// Whether the log has every request from `since_ms` on.
    pub fn is_complete(&self, since_ms: u64) -> bool {
        self.gaps.iter().all(|(end_ms, _)| *end_ms < since_ms)
    }

    /// A sentence for each gap from `since_ms` on.
    pub fn notes(&self, since_ms: u64) -> Vec<String> {
        self.gaps(since_ms).map(|gap| format!("INCOMPLETE: {gap}.")).collect()
    }

    /// A clause for each gap from `since_ms` on.
    pub fn gaps(&self, since_ms: u64) -> impl Iterator<Item = &str> {
        self.gaps.iter().filter(move |(end_ms, _)| *end_ms >= since_ms).map(|(_, gap)| gap.as_str())
    }
}
