//! A member's loop: when its turn in a round has come, it rewrites its files and reports.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_kms::erasure::{ErasureState, ROUND_INTERVAL_MS, kind_name};
use conclave_store::{View, public};
use tokio::time::timeout;
use tracing::info;

use super::survey::{FileSurvey, survey_files};
use crate::execute::sweeps::commit_sweeps;
use crate::execute::system_events::SystemEvent;
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Every proposal has a much shorter deadline.
const PROPOSALS_TIMEOUT: Duration = Duration::from_secs(600);
/// While a member has an obstacle, the pause between its surveys doubles between these bounds.
const SURVEY_PAUSE_MIN: Duration = Duration::from_secs(2);
const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(600);

pub(crate) struct Sweeper {
    host: DomainHost,
    /// The last round for which this process has rewritten the files.
    swept_round: u64,
    survey_pause: Duration,
    next_survey: Instant,
}

impl Job for Sweeper {
    const NAME: &'static str = "sweep";
    const RETRY_AFTER: Duration = Duration::from_secs(30);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let hosted = &*self.host.hosted;
        let Some(now_ms) = hosted.replica.now_ms().filter(|_| can_sweep(hosted)) else {
            return Ok(POLL_INTERVAL);
        };
        let sweeps = ErasureState::read(&hosted.replica.view()).map_err(RequestError::from)?.sweeps;
        let raft_id = hosted.raft_id().0;
        if let Some(round) = sweeps.find_turn(raft_id, now_ms) {
            if self.swept_round != round {
                rewrite_files(hosted, round).await?;
                self.swept_round = round;
            }
            report(hosted, round, &survey_files(&self.host, now_ms).await?).await?;
            self.survey_pause = SURVEY_PAUSE_MIN;
        } else if let Some(own) = sweeps.member(raft_id)
            && (own.obstacle.is_some() || own.oldest_ms == 0)
            && now_ms < own.swept_ms.saturating_add(2 * ROUND_INTERVAL_MS)
            && Instant::now() >= self.next_survey
        {
            // So an operator's remedy counts at once, and another node's running backup costs no day.
            let found = survey_files(&self.host, now_ms).await?;
            let kind = found.survey.obstacle.as_ref().map(|(kind, _)| *kind);
            if found.survey.oldest_ms != own.oldest_ms
                || kind != own.obstacle.as_ref().map(|it| it.kind())
            {
                report(hosted, own.round, &found).await?;
            }
            self.survey_pause = (self.survey_pause * 2).min(SURVEY_PAUSE_MAX);
        } else {
            return Ok(POLL_INTERVAL);
        }
        self.next_survey = Instant::now() + self.survey_pause;
        Ok(POLL_INTERVAL)
    }
}

impl Sweeper {
    pub(crate) fn new(host: DomainHost) -> Self {
        Self { host, swept_round: 0, survey_pause: SURVEY_PAUSE_MIN, next_survey: Instant::now() }
    }
}

fn can_sweep(hosted: &HostedDomain) -> bool {
    let has_record = hosted.replica.view().digest(&public::SWEEPS.id).is_some();
    has_record
        && hosted.is_open()
        && hosted.replica.has_quorum()
        && !hosted.awaits_recovery_txn()
        && matches!(hosted.is_member(), Ok(true))
}

/// The caller has applied the start of `round`, so later decisions see every earlier destruction.
async fn rewrite_files(hosted: &HostedDomain, round: u64) -> Result<(), RequestError> {
    let began = Instant::now();
    let proposals = timeout(PROPOSALS_TIMEOUT, hosted.proposals.wait_for_older()).await;
    proposals.map_err(|_| unavailable("an old proposal of this node has not ended"))?;
    let swept = hosted.replica.sweep_files().await;
    swept.map_err(|error| unavailable(format!("cannot sweep this node's files: {error}")))?;
    let seconds = began.elapsed().as_secs_f64();
    info!(round, seconds, "swept the Raft log, the snapshot and the cache");
    Ok(())
}

async fn report(hosted: &HostedDomain, round: u64, found: &FileSurvey) -> Result<(), RequestError> {
    let FileSurvey { survey, repository } = found;
    let mut parameters = vec![Step::End.to_parameter(), ("round", round.to_string())];
    if survey.oldest_ms != u64::MAX {
        parameters.push(("oldestMs", survey.oldest_ms.to_string()));
    }
    if let Some((kind, name)) = &survey.obstacle {
        parameters.extend([("obstacle", kind_name(*kind)), ("file", name.clone())]);
    }
    let action = AuditAction::SweepFiles.name();
    let event = SystemEvent { action, parameters, ..SystemEvent::default() };
    let raft_id = hosted.raft_id().0;
    let committed = commit_sweeps(hosted, |state, now_ms| {
        let replicas = state.replica_ids();
        if let Some(repository) = repository {
            state.sweeps.note_repository(raft_id, repository.clone(), now_ms);
        }
        state.sweeps.report(&replicas, raft_id, round, survey, now_ms).then(|| event.clone())
    });
    committed.await.map(drop)
}
