//! Checks regularly that this node could get its share of the root key after a restart.
//!
//! An open node has all keys in memory, and would not notice a deleted share file or a lost HSM key
//! before the next start. So the node reads its share files again, and has the HSM or the KMS
//! unwrap each share. The result goes into a public record, where every node finds it.
//!
//! This is the *share check*. Its counterpart for people is the *share proof*, a signature that
//! shows that an operator still has an operator share.

use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_audit::action::AuditAction;
use conclave_proto::record::{NodeShareCheck, ShareCheckResult};
use conclave_seal::{EpochNumber, SealId, SealKind};
use conclave_store::public;
use conclave_transport::wait_while_isolated;
use tracing::{debug, error, info};

use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::hosted::restart_readiness::millis;
use crate::hosted::share_check::{CheckFailure, check_shares, stored_shares};
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed check, so a repair shows soon.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often a node asks its sealing domain which domains that domain needs.
const SEALING_DOMAIN_INTERVAL: Duration = Duration::from_secs(60);

/// A change of these values causes a check at once.
#[derive(PartialEq)]
struct Triggers {
    shares: Vec<(EpochNumber, SealKind)>,
    seal: Option<SealId>,
    is_seal_ready: bool,
}

/// The last check whose result is in the record.
struct LastCheck {
    triggers: Triggers,
    at: Instant,
    cluster_ms: u64,
    pause: Duration,
}

pub(super) async fn run_share_checks(DomainHost { node, hosted }: DomainHost) {
    let interval = node.config.restart_readiness.check_share_every;
    let mut last: Option<LastCheck> = None;
    let mut last_refresh: Option<(Option<SealId>, Instant)> = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !hosted.is_open()
            || !hosted.replica.has_quorum()
            || !matches!(hosted.is_member(), Ok(true))
        {
            continue;
        }
        let seal = hosted.seal().newest_seal();
        let is_fresh = |(of, at): &(Option<SealId>, Instant)| {
            *of == seal && at.elapsed() < interval.min(SEALING_DOMAIN_INTERVAL)
        };
        if let Some(kms) = seal.as_ref().and_then(|seal| hosted.kms_of(seal))
            && !last_refresh.as_ref().is_some_and(is_fresh)
        {
            wait_while_isolated().await;
            kms.refresh_needed_domains().await;
            last_refresh = Some((seal.clone(), Instant::now()));
        }
        let is_seal_ready = seal.as_ref().is_some_and(|seal| hosted.auto_seals.is_ready(seal));
        let triggers = Triggers { shares: hosted.seal().stored_epochs(), seal, is_seal_ready };
        let cluster_ms = hosted.best_time_ms();
        // The record ages by the cluster time, which can jump or stand still.
        let is_current = |last: &LastCheck| {
            last.triggers == triggers
                && last.at.elapsed() < last.pause
                && cluster_ms.abs_diff(last.cluster_ms) < millis(last.pause)
        };
        if last.as_ref().is_some_and(is_current) {
            continue;
        }
        let shares = stored_shares(&hosted);
        let checked = check_shares(&hosted, &shares).await;
        // A dealing may have replaced a file or an HSM key during the check.
        if shares != stored_shares(&hosted) {
            continue;
        }
        let pause = if checked.is_ok() { interval } else { interval.min(RETRY_INTERVAL) };
        match record_check(&hosted, checked, interval).await {
            Ok(()) => last = Some(LastCheck { triggers, at: Instant::now(), cluster_ms, pause }),
            Err(error) => {
                debug!(reason = error.message, "cannot record a share check, trying again")
            }
        }
    }
}

/// Commits a changed result. The success of an HSM expires, and so is also committed again.
async fn record_check(
    hosted: &HostedDomain,
    checked: Result<ShareCheckResult, CheckFailure>,
    interval: Duration,
) -> Result<(), RequestError> {
    let (result, reason) = checked.map_or_else(|failure| failure, |result| (result, String::new()));
    let (raft_id, checked_ms) = (hosted.raft_id().0, hosted.best_time_ms());
    // As in `edit_share_proofs`, a new proof replaces an unreadable record.
    let proofs = hosted.public_record(&public::SHARE_PROOFS).unwrap_or(None).unwrap_or_default();
    let recorded = proofs.nodes.iter().find(|check| check.raft_id == raft_id);
    let has_changed = recorded.map_or(ShareCheckResult::Intact, |it| it.result()) != result;
    let is_aging = result == ShareCheckResult::Unwrapped
        && recorded.is_some_and(|it| it.checked_ms.abs_diff(checked_ms) >= millis(interval / 2));
    if !has_changed && !is_aging {
        return Ok(());
    }
    if !reason.is_empty() {
        error!(
            reason,
            "this node could not open after a restart: keep the node running, and run `conclave doctor`"
        );
    } else if has_changed {
        info!("this node's share has passed its check");
    }
    let roster = hosted.roster()?;
    let (write, guards) = hosted.edit_share_proofs(|proofs| {
        let is_member = |id| roster.voter(id).is_some();
        proofs.nodes.retain(|check| check.raft_id != raft_id && is_member(check.raft_id));
        proofs.nodes.push(NodeShareCheck { raft_id, checked_ms, result: result.into() });
        proofs.nodes.sort_by_key(|check| check.raft_id);
    });
    let event = SystemEvent {
        action: AuditAction::CheckShare.name(),
        resources: vec![hosted.name.clone()],
        refused: reason,
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &[write], guards).await.map(drop)
}
