//! The parts of a period about which the audit log is silent.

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
            coverage.add(first_kept, oldest);
        }
        coverage
    }

    /// Takes the next entry of a pass over the log. Returns `false` for an entry that came before,
    /// because exports may overlap.
    pub fn add(&mut self, index: u64, entry: &Entry) -> bool {
        if index < self.next_index {
            return false;
        }
        if index > self.next_index {
            let (first, last, time) = (self.next_index, index - 1, utc(entry.time_ms));
            let gap = format!(
                "the entries {first} to {last}, before {time}, are archived or missing, and were not read"
            );
            self.gaps.push((entry.time_ms, gap));
        }
        self.next_index = index + 1;
        self.start_ms.get_or_insert(entry.time_ms);
        self.add_event(entry);
        true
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
