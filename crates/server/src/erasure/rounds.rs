//! The leader's loop: it starts a round while a tombstone awaits erasure, erases the keys that all
//! reports allow, and names what delays the others. Without such a tombstone it reads no record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_kms::Request;
use conclave_kms::erasure::{AWAITING, ErasureState, read_awaiting};
use conclave_proto::Feature;
use conclave_store::{Kind, RecordId, View};
use tracing::info;

use crate::backup::journal::{CONCURRENT_TXNS, commit_together};
use crate::execute::decide::look_up;
use crate::execute::sweeps::commit_sweeps;
use crate::execute::system_events::SystemEvent;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a pass over the waiting tombstones, as a multiple of the time for reading them.
const PAUSE_FACTOR: u32 = 100;
/// A page holds up the applying of entries.
const PAGE_RECORDS: usize = 128;

pub(crate) struct Rounds {
    host: DomainHost,
    /// The waiting tombstones without a parent. Only older versions write those, so one scan finds all.
    unlisted: Option<BTreeSet<RecordId>>,
}

/// What a pass has found out about the keys that still wait.
#[derive(Default)]
struct Waiting {
    /// The first and the last time of a destruction.
    destroyed_ms: Option<(u64, u64)>,
    overdue: usize,
    reading_time: Duration,
}

impl Job for Rounds {
    const NAME: &'static str = "erasure";
    const RETRY_AFTER: Duration = Duration::from_secs(5);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = self.host.clone();
        let mut delays = BTreeMap::new();
        let mut pause = POLL_INTERVAL;
        if let Some(now_ms) = hosted.replica.now_ms().filter(|_| can_erase(&hosted)) {
            let waiting = self.erase_due_keys(now_ms).await?;
            if let Some((first_ms, last_ms)) = waiting.destroyed_ms {
                start_round_if_due(&hosted, first_ms, now_ms).await?;
                delays = find_delays(&hosted, last_ms, waiting.overdue, now_ms)?;
            }
            pause = pause.max(waiting.reading_time * PAUSE_FACTOR);
        }
        node.findings.replace_all(FindingKind::ErasureDelayed, delays);
        Ok(pause)
    }
}

impl Rounds {
    pub(crate) fn new(host: DomainHost) -> Self {
        Self { host, unlisted: None }
    }

    async fn erase_due_keys(&mut self, now_ms: u64) -> Result<Waiting, RequestError> {
        let hosted = &self.host.hosted;
        if self.unlisted.is_none() {
            self.unlisted = Some(find_unlisted(hosted).await);
        }
        let unlisted = self.unlisted.get_or_insert_default();
        let mut waiting = Waiting::default();
        for page in Vec::from_iter(unlisted.iter().copied()).chunks(PAGE_RECORDS) {
            erase_page(&self.host, page, now_ms, &mut waiting).await?;
            let view = hosted.replica.view();
            for record in page.iter().filter(|record| !is_unlisted(&view, record)) {
                unlisted.remove(record);
            }
        }
        let mut after = None;
        loop {
            let page = hosted.replica.view().children(&AWAITING, after.as_ref(), PAGE_RECORDS);
            let Some(last) = page.last() else { return Ok(waiting) };
            after = Some(*last);
            erase_page(&self.host, &page, now_ms, &mut waiting).await?;
        }
    }
}

fn can_erase(hosted: &HostedDomain) -> bool {
    is_open_leader(hosted)
        && !hosted.awaits_recovery_txn()
        && Feature::Erasure.is_in(hosted.feature_level())
}

async fn find_unlisted(hosted: &HostedDomain) -> BTreeSet<RecordId> {
    let mut found = BTreeSet::new();
    let mut after = None;
    loop {
        {
            let view = hosted.replica.view();
            let page = view.list(Kind::Tombstone, after.as_ref(), 8 * PAGE_RECORDS);
            let Some(last) = page.last() else { return found };
            after = Some(*last);
            found.extend(page.into_iter().filter(|record| is_unlisted(&view, record)));
        }
        tokio::task::yield_now().await;
    }
}

fn is_unlisted(view: &impl View, record: &RecordId) -> bool {
    view.digest(record).is_some() && view.parent(record).is_none()
}

async fn erase_page(
    host: &DomainHost,
    page: &[RecordId],
    now_ms: u64,
    waiting: &mut Waiting,
) -> Result<(), RequestError> {
    let began = Instant::now();
    let requests = look_up(&host.hosted, |ctx| {
        let state = ErasureState::read(ctx.view)?;
        let mut requests = Vec::new();
        for &record in page {
            let Some(tombstone) = read_awaiting(ctx, record)? else { continue };
            let at_ms = tombstone.destroyed_ms;
            if state.is_erased(at_ms) {
                requests.push(Request::erase_key(ctx, record, &tombstone)?);
                continue;
            }
            let (first_ms, last_ms) = waiting.destroyed_ms.unwrap_or((at_ms, at_ms));
            waiting.destroyed_ms = Some((first_ms.min(at_ms), last_ms.max(at_ms)));
            waiting.overdue += usize::from(state.erased_by_ms(&tombstone, now_ms) < now_ms);
        }
        Ok(requests)
    })?;
    waiting.reading_time += began.elapsed();
    for group in requests.chunks(CONCURRENT_TXNS) {
        let done = commit_together(host, group).await?;
        info!(
            keys = done.iter().filter(|it| it.reply.is_ok()).count(),
            "destroyed keys are erased"
        );
    }
    tokio::task::yield_now().await;
    Ok(())
}

async fn start_round_if_due(
    hosted: &HostedDomain,
    destroyed_ms: u64,
    now_ms: u64,
) -> Result<(), RequestError> {
    if !ErasureState::read(&hosted.replica.view())?.sweeps.is_round_due(destroyed_ms, now_ms) {
        return Ok(());
    }
    let start = commit_sweeps(hosted, |state, now_ms| {
        if !state.sweeps.is_round_due(destroyed_ms, now_ms) {
            return None;
        }
        let voters = state.voter_ids();
        let number = state.sweeps.start_round(&voters, !state.learners.is_empty(), now_ms);
        let parameters = vec![Step::Begin.to_parameter(), ("round", number.to_string())];
        let action = AuditAction::SweepFiles.name();
        Some(SystemEvent { action, parameters, ..SystemEvent::default() })
    });
    start.await.map(drop)
}

/// The details of the finding, by member. An obstacle to any waiting key is one to the newest.
fn find_delays(
    hosted: &HostedDomain,
    newest_ms: u64,
    overdue: usize,
    now_ms: u64,
) -> Result<BTreeMap<String, String>, RequestError> {
    let obstacles = ErasureState::read(&hosted.replica.view())?.find_obstacles(newest_ms, now_ms);
    let mut delays =
        BTreeMap::from_iter(obstacles.iter().map(|it| (it.member.clone(), it.describe())));
    if delays.is_empty() && overdue > 0 {
        let detail = format!(
            "destroyed keys past their date: {overdue}; no obstacle is left, so the next daily rounds erase them"
        );
        delays.insert(String::new(), detail);
    }
    Ok(delays)
}
