//! Checks the repository of the key journal, on every node.
//!
//! Any node may become the leader, so all must use the same repository. With a folder on each
//! machine, the objects would be scattered, and would be lost together with the machines. A node
//! therefore looks for the newest backup and the newest object that the records name.

use std::time::{Duration, Instant};

use conclave_backup::{BackupError, Defect, JournalCoverage, Location, ObjectName, Repository};
use conclave_kms::journal::read_confirmed_object;
use conclave_proto::record::VerifiedBackup;
use conclave_store::{ReadError, View};
use tracing::debug;

use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::key_journal::JournalTerms;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node looks again for the same backup. A problem is checked at each poll.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How often the leader lists all objects: rarely, unless operators have objects to delete.
const LIST_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) async fn check_repository(DomainHost { node, hosted }: DomainHost) {
    let location = node.config.backup.as_ref().map(|schedule| &schedule.to);
    let mut checked = None::<(Instant, Option<VerifiedBackup>)>;
    let mut next_listing = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // An unreadable record has its own finding.
        let Ok(expected) = Expected::read(&hosted) else { continue };
        let Some((expected, location)) = expected.as_ref().zip(location) else {
            let problem = expected.map(|_| "this node has no section [backup]");
            node.findings.set(FindingKind::JournalRepositoryDiffers, "", problem);
            node.findings.clear(FindingKind::JournalObjectsKept, "");
            checked = None;
            continue;
        };
        let is_checked = checked.as_ref().is_some_and(|(at, backup)| {
            at.elapsed() < CHECK_INTERVAL && *backup == expected.backup
        });
        if !is_checked {
            checked = Some((Instant::now(), expected.backup.clone()));
            match expected.find_missing(location).await {
                // The retention of a newer backup may have deleted what the records named.
                Ok(Some(_)) if expected.is_outdated(&hosted) => checked = None,
                Ok(missing) => {
                    checked = checked.filter(|_| missing.is_none());
                    node.findings.set(FindingKind::JournalRepositoryDiffers, "", missing);
                }
                // The leader and the backup job report a store that fails.
                Err(error) => debug!(%error, "cannot check the backup repository"),
            }
        }
        if !is_open_leader(&hosted) {
            node.findings.clear(FindingKind::JournalObjectsKept, "");
            next_listing = Instant::now();
        } else if Instant::now() >= next_listing {
            let kept = describe_other_histories(&hosted, location).await;
            let is_clean = matches!(kept, Ok(None));
            next_listing = Instant::now() + if is_clean { LIST_INTERVAL } else { CHECK_INTERVAL };
            match kept {
                Ok(kept) => node.findings.set(FindingKind::JournalObjectsKept, "", kept),
                Err(error) => debug!(%error, "cannot list the key journal"),
            }
        }
    }
}

/// What the common repository must have, according to the records.
struct Expected {
    /// The newest backup of a node's own job.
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
        let confirmed = read_confirmed_object(&view)?;
        let object = confirmed.and_then(|object| ObjectName::parse(&object.name));
        let object =
            object.filter(|it| backup.as_ref().is_some_and(|base| base.log_index < it.log_index));
        Ok(Some(Self { backup, object }))
    }

    fn is_outdated(&self, hosted: &HostedDomain) -> bool {
        !matches!(Self::read(hosted), Ok(Some(now)) if now.backup == self.backup)
    }

    async fn find_missing(&self, location: &Location) -> Result<Option<String>, BackupError> {
        let Some(VerifiedBackup { id, .. }) = &self.backup else { return Ok(None) };
        let repository = Repository::open_or_create(location)?;
        match repository.manifest(id).await {
            Err(Defect::Missing { .. }) => {
                return Ok(Some(format!("its repository lacks the newest scheduled backup, {id}")));
            }
            Err(defect) => return Err(defect.of(id)),
            Ok(_) => {}
        }
        let Some(object) = self.object else { return Ok(None) };
        let is_there = repository.has_journal_object(object).await?;
        Ok((!is_there).then(|| format!("its repository lacks the newest object, {object}")))
    }
}

/// Names the objects that no retention deletes. `None` if there are none.
async fn describe_other_histories(
    hosted: &HostedDomain,
    location: &Location,
) -> Result<Option<String>, BackupError> {
    let mut names = Repository::open_or_create(location)?.journal_names().await?;
    let history = hosted.roster()?.last_recovery();
    let view = hosted.replica.view();
    let applied = view.applied().0;
    let coverage = JournalCoverage::read(&view, applied)?;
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
