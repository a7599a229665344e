//! Finds the oldest state in what a sweep does not rewrite: the unsaved changes, the other files in the
//! data directory, and the backup repository.

use std::time::Duration;

use conclave_api::error::{RequestError, internal};
use conclave_backup::{JournalCoverage, RepositorySurvey, SurveyedDomain};
use conclave_kms::erasure::{ErasureState, Survey};
use conclave_proto::record::{ObstacleKind, ScheduledRepository};
use conclave_replica::recovery::INDEX_GAP;
use conclave_store::{Kind, View, public};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;

use crate::backup::access::{AccessError, RepositoryAccess};
use crate::config::BackupSchedule;
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;

/// A large backup may be running, and a long journal takes time to read.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a file may outlast the retention. The date of an erasure allows for this and a further round.
const OVERDUE_AFTER_MS: u64 = 18 * 60 * 60_000;
/// An entry cannot be taken back, so operators get this long to notice an empty mount point.
const EMPTIED_WAIT_MS: u64 = 23 * 60 * 60_000;
/// The journal saves a change within a second.
const UNSAVED_AFTER_MS: u64 = 60 * 60_000;

pub(super) struct FileSurvey {
    pub(super) survey: Survey,
    /// `None` if the repository is unreadable, and `Some(None)` without `[backup]`.
    pub(super) repository: Option<Option<ScheduledRepository>>,
}

pub(super) async fn survey_files(
    host: &DomainHost,
    now_ms: u64,
) -> Result<FileSurvey, RequestError> {
    let DomainHost { node, hosted } = host;
    // This comes first, because a change moves from there into the repository.
    let unsaved = survey_unsaved_changes(hosted, now_ms);
    let local = survey_data_dir(host).await?;
    let Some(schedule) = &node.config.backup else {
        return Ok(FileSurvey { survey: local.and(unsaved), repository: Some(None) });
    };
    let surveyed = timeout(REPOSITORY_TIMEOUT, survey_repository(hosted, schedule, now_ms)).await;
    let reason = match surveyed {
        Ok(Ok((remote, repository))) => {
            let survey = local.and(remote).and(unsaved);
            return Ok(FileSurvey { survey, repository: Some(Some(repository)) });
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "a backup or a listing does not end".to_owned(),
    };
    warn!(location = %schedule.to, reason, "cannot survey the backup repository, so no key is erased");
    let doubt = Survey::doubt(ObstacleKind::UnreadableRepository, schedule.to.to_string());
    Ok(FileSurvey { survey: local.and(doubt), repository: None })
}

/// Any member may lead next, and save the changes that it holds.
fn survey_unsaved_changes(hosted: &HostedDomain, now_ms: u64) -> Survey {
    let view = hosted.replica.view();
    let changes = view.changes();
    let Some(oldest) = changes.since(0).find(|change| change.puts(Kind::Key)) else {
        return Survey::CLEAN;
    };
    let is_late = oldest.time.0.saturating_add(UNSAVED_AFTER_MS) < now_ms;
    let obstacle = is_late.then(|| (ObstacleKind::UnsavedChanges, String::new()));
    Survey { oldest_ms: oldest.time.0, obstacle }
}

async fn survey_data_dir(host: &DomainHost) -> Result<Survey, RequestError> {
    let DomainHost { node, hosted } = host.clone();
    let found = spawn_blocking(move || hosted.dir.find_old_records(&node.config.data_dir)).await;
    let found = found.map_err(|error| internal(error.to_string()))?;
    Ok(match found.map_err(|error| internal(error.to_string()))? {
        Some(path) => Survey::doubt(ObstacleKind::OldFiles, path.display().to_string()),
        None => Survey::CLEAN,
    })
}

async fn survey_repository(
    hosted: &HostedDomain,
    schedule: &BackupSchedule,
    now_ms: u64,
) -> Result<(Survey, ScheduledRepository), AccessError> {
    hosted.repository_writes.wait_for_older().await;
    let access = RepositoryAccess::new(hosted, &schedule.to);
    let repository = access.open_adopted().await?;
    let coverage = {
        let view = hosted.replica.view();
        JournalCoverage::read(&view, view.applied().0)?
    };
    let recovery = hosted.roster()?.last_recovery();
    // A shared repository can be ahead of this node.
    let own_indexes = recovery.log_index..recovery.log_index.saturating_add(INDEX_GAP);
    let domain = SurveyedDomain {
        first_id: hosted.domain_id(),
        is_present: &|log_index| own_indexes.contains(&log_index),
        coverage,
    };
    let found = repository.survey(&domain).await?;
    let described = access.describe(&repository, schedule).await?;
    let is_overdue = |since_ms: u64| {
        since_ms.saturating_add(described.retention_ms).saturating_add(OVERDUE_AFTER_MS) < now_ms
    };
    // A file without a date is from before the recovery, or from before the upgrade.
    let upgrade_ms = hosted.public_record(&public::UNWATCHED_UNTIL)?.unwrap_or(now_ms);
    let mut survey = judge(found, is_overdue(recovery.time_ms.max(upgrade_ms)), is_overdue);
    if is_recently_emptied(hosted, &described, now_ms)? {
        survey =
            survey.and(Survey::doubt(ObstacleKind::EmptiedRepository, schedule.to.to_string()));
    }
    Ok((survey, described))
}

fn is_recently_emptied(
    hosted: &HostedDomain,
    repository: &ScheduledRepository,
    now_ms: u64,
) -> Result<bool, AccessError> {
    let raft_id = hosted.raft_id().0;
    let mut sweeps = ErasureState::read(&hosted.replica.view())?.sweeps;
    sweeps.note_repository(raft_id, Some(repository.clone()), now_ms);
    let emptied_ms = sweeps.member(raft_id).map_or(0, |member| member.emptied_ms);
    Ok(now_ms < emptied_ms.saturating_add(EMPTIED_WAIT_MS))
}

fn judge(
    found: RepositorySurvey,
    is_earlier_overdue: bool,
    is_overdue: impl Fn(u64) -> bool,
) -> Survey {
    let RepositorySurvey { oldest, earlier, abandoned, unproven } = found;
    let dated = |oldest_ms, path, is_overdue: bool| Survey {
        oldest_ms,
        obstacle: is_overdue.then_some((ObstacleKind::OverdueBackup, path)),
    };
    let parts = [
        abandoned.map(|path| Survey::doubt(ObstacleKind::AbandonedBackup, path)),
        earlier.map(|path| dated(0, path, is_earlier_overdue)),
        oldest.map(|(time_ms, path)| dated(time_ms, path, is_overdue(time_ms))),
        unproven.map(|path| Survey::doubt(ObstacleKind::UnprovenFile, path)),
    ];
    parts.into_iter().flatten().fold(Survey::CLEAN, Survey::and)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVERDUE_BEFORE_MS: u64 = 100;

    fn named(path: &str) -> Option<String> {
        Some(path.to_owned())
    }

    fn dated(time_ms: u64) -> RepositorySurvey {
        RepositorySurvey { oldest: Some((time_ms, "dated".to_owned())), ..Default::default() }
    }

    fn judge_now(found: RepositorySurvey, is_earlier_overdue: bool) -> Survey {
        judge(found, is_earlier_overdue, |since_ms| since_ms < OVERDUE_BEFORE_MS)
    }

    #[test]
    fn a_dated_file_is_an_obstacle_only_once_it_is_overdue() {
        assert_eq!(judge_now(RepositorySurvey::default(), true), Survey::CLEAN);
        assert_eq!(judge_now(dated(100), true), Survey { oldest_ms: 100, obstacle: None });
        let obstacle = Some((ObstacleKind::OverdueBackup, "dated".to_owned()));
        assert_eq!(judge_now(dated(99), false), Survey { oldest_ms: 99, obstacle });
    }

    #[test]
    fn a_file_of_an_earlier_history_blocks_at_once_and_is_named_when_it_is_overdue() {
        let found = RepositorySurvey { earlier: named("earlier"), ..dated(100) };
        assert_eq!(judge_now(found.clone(), false), Survey { oldest_ms: 0, obstacle: None });
        assert_eq!(judge_now(found, true), Survey::doubt(ObstacleKind::OverdueBackup, "earlier"));
    }

    /// An unproven file may belong to a running backup, so it must not hide a lasting obstacle.
    #[test]
    fn a_doubt_blocks_every_key_and_the_lasting_obstacle_is_named_first() {
        let unproven = |time_ms| RepositorySurvey { unproven: named("unproven"), ..dated(time_ms) };
        let abandoned = RepositorySurvey { abandoned: named("abandoned"), ..unproven(99) };
        for (found, kind, name) in [
            (unproven(100), ObstacleKind::UnprovenFile, "unproven"),
            (unproven(99), ObstacleKind::OverdueBackup, "dated"),
            (abandoned, ObstacleKind::AbandonedBackup, "abandoned"),
        ] {
            assert_eq!(judge_now(found, false), Survey::doubt(kind, name));
        }
    }
}
