//! The state of the *key journal*, which copies each change into the backup repository.

use conclave_kms::journal::JournalMode;
use conclave_proto::Feature;
use conclave_proto::v1::{JournalStatus, StatusResponse};
use serde::Serialize;
use serde_json::{Value, json};

use super::calendar::Calendar;
use super::code::Code;
use super::findings;
use super::problem::Problem;
use crate::text::utc;

/// A healthy journal takes seconds. Equals the limit of the alert `ConclaveKeyJournalBehind`.
const WAITING_MS_MAX: u64 = 60_000;

/// The state of the key journal, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Journal"))]
pub struct JournalJson {
    mode: String,
    all_saved: bool,
    waiting_keys: u32,
    continuous: bool,
    waiting_changes: u32,
    blocked_keys: u32,
    waiting_since: Option<String>,
    last_saved: Option<String>,
    awaits_backup: bool,
    repository: Option<String>,
}

/// `None` before init, and from a node that is older than the journal.
pub fn of(status: &StatusResponse) -> Option<&JournalStatus> {
    status.restart_readiness.as_ref()?.journal.as_ref()
}

/// Whether new key versions go to the repository.
pub fn is_on(journal: &JournalStatus) -> bool {
    journal.mode != JournalMode::Off.name()
}

/// Whether the repository has every key version and change that the answering node knows.
pub fn is_all_saved(journal: &JournalStatus) -> bool {
    is_on(journal)
        && journal.waiting_keys == 0
        && journal.waiting_changes == 0
        && !journal.awaits_backup
}

/// The journal for scripts.
pub fn to_json(journal: &JournalStatus) -> Value {
    json!(JournalJson::from(journal))
}

impl From<&JournalStatus> for JournalJson {
    fn from(journal: &JournalStatus) -> Self {
        let time = |ms: u64| (ms != 0).then(|| utc(ms));
        Self {
            mode: journal.mode.clone(),
            all_saved: is_all_saved(journal),
            waiting_keys: journal.waiting_keys,
            continuous: journal.continuous,
            waiting_changes: journal.waiting_changes,
            blocked_keys: journal.blocked_keys,
            waiting_since: time(journal.oldest_waiting_ms),
            last_saved: time(journal.last_saved_ms),
            awaits_backup: journal.awaits_backup,
            repository: (!journal.repository.is_empty()).then_some(&journal.repository).cloned(),
        }
    }
}

/// The problems that `conclave doctor` reports about the journal.
pub fn find_problems(status: &StatusResponse, now_ms: u64) -> Vec<Problem> {
    let mut problems = Vec::from_iter(check_backlog(status, now_ms));
    problems.extend(findings::problems_of(findings::JOURNAL, status, &Calendar::default()));
    problems
}

/// The journal needs the repository of a schedule. A site without one gets `backup-lacks-key`.
pub(super) fn check_mode(status: &StatusResponse) -> Option<Problem> {
    let is_possible = Feature::KeyJournal.is_in(status.feature_level)
        && status.nodes.iter().any(|node| node.has_backup_schedule);
    let message =
        "the key journal is off, so a restore loses every key and change since the last backup";
    let next = "give all nodes the same repository in `[backup]`, and run `conclave backup journal set follow`";
    (is_possible && !is_on(of(status)?))
        .then(|| Problem::warning(Code::JournalOff, "", message.to_owned(), next))
}

/// Judges by the records, and so also notices a leader that hangs without a finding.
pub(super) fn check_backlog(status: &StatusResponse, now_ms: u64) -> Option<Problem> {
    let journal = of(status).filter(|journal| {
        is_on(journal) && journal.waiting_keys.max(journal.waiting_changes) > 0
    })?;
    let JournalStatus { waiting_keys, waiting_changes, blocked_keys, oldest_waiting_ms, .. } =
        *journal;
    let age_ms = now_ms.saturating_sub(oldest_waiting_ms);
    if age_ms <= WAITING_MS_MAX {
        return None;
    }
    let lacks = match waiting_keys {
        0 => format!("changes that the journal lacks: {waiting_changes}"),
        _ => format!("keys with a version that the journal lacks: {waiting_keys}"),
    };
    let message = format!("{lacks}; the oldest has waited for {} s", age_ms / 1000);
    let next = "repair the repository in `[backup]`; the leader's log has the reason";
    Some(match blocked_keys {
        0 => Problem::warning(Code::JournalBehind, "", message, next),
        _ => {
            let message = format!("{message}. Their new versions cannot be used yet");
            Problem::failure(Code::JournalBehind, "", message, next)
        }
    })
}

#[cfg(test)]
mod tests {
    use conclave_proto::v1::RestartReadiness;

    use super::*;
    use crate::health::Severity;

    #[test]
    fn only_a_long_wait_is_a_problem_and_it_is_a_failure_if_keys_are_unusable() {
        const SINCE_MS: u64 = 1_800_000_000_000;
        for (mode, blocked_keys, age_ms, expected) in [
            ("follow", 0, WAITING_MS_MAX, None),
            ("follow", 0, WAITING_MS_MAX + 1, Some(Severity::Warning)),
            ("require", 2, WAITING_MS_MAX + 1, Some(Severity::Failure)),
            // Markers stay when the journal is turned off.
            ("off", 0, WAITING_MS_MAX + 1, None),
        ] {
            let journal = JournalStatus {
                mode: mode.to_owned(),
                waiting_keys: 2,
                blocked_keys,
                oldest_waiting_ms: SINCE_MS,
                ..JournalStatus::default()
            };
            assert!(!is_all_saved(&journal));
            let readiness = RestartReadiness { journal: Some(journal), ..Default::default() };
            let status =
                StatusResponse { restart_readiness: Some(readiness), ..Default::default() };
            let problem = check_backlog(&status, SINCE_MS + age_ms);
            assert_eq!(problem.map(|it| it.severity), expected, "{mode}, {age_ms} ms");
        }
    }
}
