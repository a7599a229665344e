//! Checks the repository of the key journal, on every node.
//!
//! Any node may become the leader, so all must use the same repository. With a folder on each
//! machine, the objects would be scattered, and would be lost together with the machines. A node
//! therefore checks the identity of its location. A stale copy has the identity too, so the node
//! also looks for the newest backup and the newest object that the records name.

use std::time::{Duration, Instant};

use conclave_backup::{Defect, JournalCoverage, ObjectName};
use conclave_history::JournalTerms;
use conclave_kms::journal::read_confirmed_object;
use conclave_proto::Feature;
use conclave_proto::record::VerifiedBackup;
use conclave_store::{ReadError, View, public};
use tracing::{debug, warn};

use crate::backup::access::{AccessError, RepositoryAccess};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;

/// Short, because `conclave backup journal set` waits for the check.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a node looks again for the same backup.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How often it looks while there is a problem.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How often the leader lists all objects: rarely, unless operators have objects to delete.
const LIST_INTERVAL: Duration = Duration::from_secs(600);

const JOB: &str = "journal repository";

pub(crate) async fn check_repository(host: DomainHost) {
    let DomainHost { node, hosted } = &host;
    let schedule = node.config.backup.as_ref();
    let access = schedule.map(|schedule| RepositoryAccess::new(hosted, &schedule.to));
    let mut checked = None::<Expected>;
    let mut next_check = Instant::now();
    let mut next_listing = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // An unreadable record has its own finding.
        let Ok(expected) = Expected::read(hosted) else { continue };
        let Some((expected, access)) = expected.as_ref().zip(access.as_ref()) else {
            let problem = expected.as_ref().map(|_| "this node has no section [backup]");
            node.findings.set(FindingKind::JournalRepositoryDiffers, "", problem);
            hosted.journal.set_checked_start(expected.map_or(0, |it| it.start));
            node.findings.clear(FindingKind::JournalObjectsKept, "");
            node.findings.clear(FindingKind::JobFailing, JOB);
            checked = None;
            continue;
        };
        // The cause of a failed save may be the location, and this check has the advice for that.
        if !node.findings.subjects(FindingKind::JournalFailing).is_empty() {
            next_check = next_check.min(Instant::now() + RETRY_AFTER);
        }
        if Instant::now() >= next_check || !checked.as_ref().is_some_and(|it| it.is_like(expected))
        {
            let pause = check_location(&host, access, expected).await;
            next_check = Instant::now() + pause;
            checked = Some(expected.clone());
        }
        if !is_open_leader(hosted) {
            node.findings.clear(FindingKind::JournalObjectsKept, "");
            next_listing = Instant::now();
        } else if Instant::now() >= next_listing {
            let kept = describe_other_histories(hosted, access).await;
            let is_clean = matches!(kept, Ok(None));
            next_listing = Instant::now() + if is_clean { LIST_INTERVAL } else { CHECK_INTERVAL };
            match kept {
                Ok(kept) => node.findings.set(FindingKind::JournalObjectsKept, "", kept),
                Err(error) => debug!(%error, "cannot list the key journal"),
            }
        }
    }
}

/// Updates the findings about this node's location, and returns the time until the next check.
async fn check_location(
    DomainHost { node, hosted }: &DomainHost,
    access: &RepositoryAccess<'_>,
    expected: &Expected,
) -> Duration {
    let missing = expected.find_missing(hosted, access).await;
    hosted.journal.set_lacks_repository(matches!(missing, Err(AccessError::WrongLocation { .. })));
    let problem = match missing {
        // The retention of a newer backup may have deleted what the records named.
        Ok(Some(_)) if expected.is_outdated(hosted) => return Duration::ZERO,
        Ok(missing) => missing,
        Err(wrong @ AccessError::WrongLocation { .. }) => Some(wrong.to_string()),
        Err(AccessError::AwaitsAdoption) => return RETRY_AFTER,
        Err(error) => {
            if !node.findings.subjects(FindingKind::JobFailing).contains(JOB) {
                warn!(reason = error.to_string(), "cannot check the backup repository");
            }
            // A store may quote the signed request in its error, so only the log has the reason.
            let detail = format!("cannot read {}", access.location);
            node.findings.raise(FindingKind::JobFailing, JOB, detail);
            hosted.journal.set_checked_start(0);
            return RETRY_AFTER;
        }
    };
    node.findings.clear(FindingKind::JobFailing, JOB);
    node.findings.set(FindingKind::JournalRepositoryDiffers, "", problem.as_ref());
    hosted.journal.set_checked_start(expected.start);
    if problem.is_some() { RETRY_AFTER } else { CHECK_INTERVAL }
}

/// What the common repository must have, according to the records.
#[derive(Clone)]
struct Expected {
    /// The number of the journal's last start.
    start: u64,
    /// Empty before the first adoption.
    identity: Vec<u8>,
    /// The newest backup of a node's own job, unless it is from before `start`, and so may be elsewhere.
    backup: Option<VerifiedBackup>,
    /// The last confirmed object, unless `backup` covers it.
    object: Option<ObjectName>,
}

impl Expected {
    /// `None` while the journal is off, and on a node whose records may be old.
    fn read(hosted: &HostedDomain) -> Result<Option<Self>, ReadError> {
        if !hosted.is_open() || !hosted.replica.has_quorum() || hosted.awaits_recovery_txn() {
            return Ok(None);
        }
        let view = hosted.replica.view();
        let Some(terms) = JournalTerms::read(&view)? else { return Ok(None) };
        let backup = terms.scheduled_backups(&view)?.pop();
        let start = terms.base.starts;
        let backup = backup.filter(|it| it.journal.is_some_and(|base| base.starts == start));
        let identity = public::JOURNAL_REPOSITORY.read(&view)?.unwrap_or_default().id;
        let confirmed = read_confirmed_object(&view)?;
        let object = confirmed.and_then(|object| ObjectName::parse(&object.name));
        let object =
            object.filter(|it| backup.as_ref().is_some_and(|base| base.log_index < it.log_index));
        Ok(Some(Self { start, identity, backup, object }))
    }

    /// Ignores the object, which changes with every new key.
    fn is_like(&self, other: &Self) -> bool {
        self.start == other.start && self.identity == other.identity && self.backup == other.backup
    }

    fn is_outdated(&self, hosted: &HostedDomain) -> bool {
        !matches!(Self::read(hosted), Ok(Some(now)) if now.is_like(self))
    }

    async fn find_missing(
        &self,
        hosted: &HostedDomain,
        access: &RepositoryAccess<'_>,
    ) -> Result<Option<String>, AccessError> {
        let repository = access.open_adopted().await?;
        let Some(backup) = &self.backup else { return Ok(None) };
        let VerifiedBackup { id, location, .. } = backup;
        let base_index = match repository.manifest(id).await {
            Ok(_) => backup.log_index,
            // The retention of a later backup by hand may have deleted it. The journal continues that one.
            Err(Defect::Missing { .. }) => {
                let is_later = |index| index > backup.log_index && hosted.is_in_own_history(index);
                let later = repository.newest_backup(hosted.known_id(), is_later).await?;
                match later.filter(|it| it.journal.is_some_and(|base| base.starts == self.start)) {
                    Some(later) => later.log_index,
                    None => {
                        return Ok(Some(format!(
                            "its repository lacks the newest scheduled backup, {id} of {location}"
                        )));
                    }
                }
            }
            Err(defect) => return Err(defect.of(id).into()),
        };
        let Some(object) = self.object.filter(|it| it.log_index > base_index) else {
            return Ok(None);
        };
        let is_there = repository.has_journal_object(object).await?;
        Ok((!is_there).then(|| format!("its repository lacks the newest object, {object}")))
    }
}

/// Names the objects that no retention deletes. `None` if there are none.
async fn describe_other_histories(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<Option<String>, AccessError> {
    let mut names = access.open_adopted().await?.journal_names().await?;
    let history = hosted.roster()?.last_recovery();
    let view = hosted.replica.view();
    let applied = view.applied().0;
    let coverage = JournalCoverage::read(&view, applied)?;
    // The retention deletes what continuous backup has taken over.
    if Feature::ContinuousBackup.is_in(view.feature_level()) {
        names.retain(|name| !coverage.covers(name.log_index));
    }
    drop(view);
    names.retain(|name| !history.precedes(name.log_index) || name.log_index > applied);
    Ok(describe_objects(&names, &coverage))
}

fn describe_objects(names: &[ObjectName], coverage: &JournalCoverage) -> Option<String> {
    let first = names.first()?.log_index;
    let last = names.last()?.log_index;
    let count = names.len();
    let uncovered: Vec<_> = names.iter().filter(|name| !coverage.covers(name.log_index)).collect();
    let contents = match uncovered.first() {
        None => "this domain has all their keys".to_owned(),
        Some(name) => {
            format!("this domain may lack keys of {} of them, first {name}", uncovered.len())
        }
    };
    Some(format!("{count} in keys/, with the log indexes {first} to {last}; {contents}"))
}

#[cfg(test)]
mod tests {
    use conclave_proto::record::LogRange;

    use super::*;

    #[test]
    fn objects_whose_keys_the_domain_may_lack_are_named() {
        let names = [5, 9, 12].map(|log_index| ObjectName::of_file(log_index, b""));
        let describe = |last| describe_objects(&names, &vec![LogRange { first: 0, last }].into());
        assert!(describe(12).unwrap().ends_with("5 to 12; this domain has all their keys"));
        assert!(describe(8).unwrap().ends_with(&format!("2 of them, first {}", names[1])));
        assert_eq!(describe_objects(&[], &JournalCoverage::default()), None);
    }
}
