//! *Findings*: the lasting problems that a node has noticed in itself. The status carries the
//! findings to `conclave doctor`, and a metric to the alerts.
//!
//! Every client can read the status, so a finding must contain no secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::v1::Finding;
pub(crate) use conclave_proto::v1::FindingKind;
use conclave_seal::DomainId;
use parking_lot::{Mutex, MutexGuard};

/// Keeps the status small, whatever a file or a remote server has put into an error.
const TEXT_BYTES_MAX: usize = 400;
/// Enough for a finding about each link, or each residency rule.
const FINDINGS_OF_A_KIND_MAX: usize = 32;
/// A round of a loop may fail during an election. Only a longer failure is a finding.
const JOB_GRACE: Duration = Duration::from_secs(60);

/// The findings by kind and subject.
type Table = BTreeMap<(FindingKind, String), Entry>;

struct Entry {
    detail: String,
    since: Instant,
    contradicted_id: Option<DomainId>,
}

/// The findings of a node. Clones share the findings.
#[derive(Clone, Default)]
pub(crate) struct Findings(Arc<Mutex<Table>>);

impl Findings {
    /// Adds a finding, or updates its detail. `subject` names the task, the target or the setting.
    pub(crate) fn raise(&self, kind: FindingKind, subject: &str, detail: impl AsRef<str>) {
        self.put((kind, subject.to_owned()), detail.as_ref(), None);
    }

    /// Like [`Self::raise`]. `contradicted_id` is the link's id, if an endpoint claims another id.
    pub(crate) fn raise_broken_link(
        &self,
        name: &str,
        detail: &str,
        contradicted_id: Option<DomainId>,
    ) {
        self.put((FindingKind::LinkBroken, name.to_owned()), detail, contradicted_id);
    }

    fn put(&self, key: (FindingKind, String), detail: &str, contradicted_id: Option<DomainId>) {
        let mut table = self.lock();
        let since = table.get(&key).map_or_else(Instant::now, |entry| entry.since);
        table.insert(key, Entry { detail: shorten(detail), since, contradicted_id });
    }

    pub(crate) fn clear(&self, kind: FindingKind, subject: &str) {
        self.lock().remove(&(kind, subject.to_owned()));
    }

    /// Raises the finding if there is a `problem`, and clears the finding otherwise.
    pub(crate) fn set(&self, kind: FindingKind, subject: &str, problem: Option<impl AsRef<str>>) {
        match problem {
            Some(detail) => self.raise(kind, subject, detail),
            None => self.clear(kind, subject),
        }
    }

    /// Makes `found`, the details by subject, the only findings of `kind`. Returns the new ones.
    pub(crate) fn replace_all(
        &self,
        kind: FindingKind,
        mut found: BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let known = self.subjects(kind);
        self.lock().retain(|(own, subject), _| *own != kind || found.contains_key(subject));
        for (subject, detail) in &found {
            self.raise(kind, subject, detail);
        }
        found.retain(|subject, _| !known.contains(subject));
        found
    }

    /// The subjects of all findings of `kind`.
    pub(crate) fn subjects(&self, kind: FindingKind) -> BTreeSet<String> {
        let table = self.lock();
        table.keys().filter(|(own, _)| *own == kind).map(|(_, subject)| subject.clone()).collect()
    }

    /// The current findings, sorted by kind and subject.
    pub(crate) fn list(&self) -> Vec<Finding> {
        self.list_at(Instant::now())
    }

    fn list_at(&self, now: Instant) -> Vec<Finding> {
        let mut list: Vec<Finding> = Vec::new();
        for ((kind, subject), Entry { detail, since, contradicted_id }) in self.lock().iter() {
            let age = now.saturating_duration_since(*since);
            let is_recent_job = *kind == FindingKind::JobFailing && age < JOB_GRACE;
            let listed = list.iter().filter(|finding| finding.kind() == *kind).count();
            if !is_recent_job && listed < FINDINGS_OF_A_KIND_MAX {
                list.push(Finding {
                    kind: (*kind).into(),
                    subject: shorten(subject),
                    detail: detail.clone(),
                    age_seconds: age.as_secs(),
                    contradicted_id: contradicted_id.map(|id| id.to_string()).unwrap_or_default(),
                });
            }
        }
        list
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

fn shorten(text: &str) -> String {
    match text.len() > TEXT_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
        false => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_a_finding_only_after_a_minute_of_failures_without_a_success() {
        let findings = Findings::default();
        let fail = |problem: Option<&str>| findings.set(FindingKind::JobFailing, "job", problem);
        let details_at = |now| findings.list_at(now).into_iter().map(|it| it.detail);
        fail(Some("first"));
        let began = Instant::now();
        fail(Some("second"));
        assert_eq!(details_at(began).count(), 0);
        assert!(details_at(began + JOB_GRACE).eq(["second"]));

        fail(None);
        assert_eq!(details_at(began + JOB_GRACE).count(), 0);
        fail(Some("third"));
        assert_eq!(details_at(began + JOB_GRACE - Duration::from_nanos(1)).count(), 0);
    }

    #[test]
    fn many_long_findings_stay_small_and_hide_no_other_kind() {
        let findings = Findings::default();
        for number in 0..100 {
            findings.raise(FindingKind::SettingIgnored, &number.to_string(), "ä".repeat(10_000));
        }
        findings.raise(FindingKind::RegionMismatch, "", "");
        let list = findings.list();
        assert_eq!(list.len(), FINDINGS_OF_A_KIND_MAX + 1);
        assert!(list.iter().all(|finding| finding.detail.len() <= TEXT_BYTES_MAX + 3));
        assert!(list.iter().any(|finding| finding.kind() == FindingKind::RegionMismatch));
    }
}
