//! Background tasks that finish a committed *dealing*: a Shamir sharing of a new root key, numbered
//! by its *epoch*. A member that was offline during the dealing still needs a share. Until all
//! members have acknowledged their shares, the dealing is *pending* and the old root key stays
//! valid.
//!
//! A round repeats the steps on every node. Steps 2 to 6 need an *open* (unsealed) node.
//!
//! 1. Collect the shares of other members for each missing root key. A restarted node opens this
//!    way.
//! 2. Switch the disk to the MAC key of the newest share, once no older share is left.
//! 3. Commit the acknowledgement of this node's share, if the records lack it.
//! 4. Every few rounds, send the new root key to the members without an acknowledgement.
//! 5. After the last acknowledgement, complete the dealing. All nodes try, and a compare-and-swap
//!    on the records lets a single node succeed.
//! 6. On the leader, end the reservation of a dealing whose dealer has died.
//!
//! A second loop handles the node's *seal*, which encrypts the share on disk: a key in an HSM or
//! a KMS, or the operators' key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_proto::record::Member;
use conclave_seal::members::recipients;
use conclave_seal::rules::Custody;
use conclave_seal::{DealingInputs, EpochNumber, RaftId, ShareEpoch, dealing};
use conclave_transport::call;
use futures::future::join_all;
use tracing::{debug, info, warn};

use crate::admin::reservation::{end_reservation, open_reservation};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::peer::dialer::RequiredProof;
use crate::unseal::exchange::request_shares;
use crate::unseal::own_share::{
    change_disk_key, destroy_unused_hsm_keys, rewrap_own_share, unwrap_own_share,
};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause after a failure of a KMS, which may log and bill each call.
const KMS_PAUSE_MAX: Duration = Duration::from_secs(8);
/// How many rounds pass between two attempts to send missing shares.
const ROUNDS_PER_DELIVERY: u32 = 4;
/// How long a member may take to store its share.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// A dealer waits 30 s for its reservation, 20 s for the shares and 30 s for the commit.
const RESERVATION_AGE_MAX: Duration = Duration::from_secs(90);
/// How long a node may serve without one of its root keys before that is a finding.
const MISSING_ROOT_GRACE: Duration = Duration::from_secs(5);

pub(super) async fn reconcile_shares(DomainHost { node, hosted }: DomainHost) {
    let mut round = 0_u32;
    let mut had_all_roots = Instant::now();
    let mut reserved_since = None;
    loop {
        tokio::select! {
            () = hosted.shares_changed.notified() => {}
            () = tokio::time::sleep(ROUND_INTERVAL) => {}
        }
        if !hosted.seal().dealings_to_collect().is_empty() {
            request_shares(&node, &hosted).await;
        }
        report_missing_roots(&node, &hosted, &mut had_all_roots);
        if !hosted.is_open() {
            continue;
        }
        let failure = change_disk_key(&hosted).await.err().map(|error| error.message);
        if let Some(reason) = &failure {
            warn!(reason, "cannot switch the disk to its new MAC key, trying again");
        }
        node.findings.set(FindingKind::JobFailing, "disk key", failure);
        let done = async {
            acknowledge_share(&hosted).await?;
            if round.is_multiple_of(ROUNDS_PER_DELIVERY) {
                deliver_missing(&node, &hosted).await?;
            }
            complete_dealing(&hosted).await?;
            end_stale_reservation(&hosted, &mut reserved_since).await
        };
        if let Err(error) = done.await {
            debug!(reason = error.message, "cannot update the share epoch, trying again");
        }
        round = round.wrapping_add(1);
    }
}

/// Reports the active root keys that this open node lacks, although it has their shares. Without the
/// newest one, it delivers no share, and may lack the identity key of new operator shares.
fn report_missing_roots(node: &Node, hosted: &HostedDomain, had_all: &mut Instant) {
    let seal = hosted.seal();
    let active = seal.records().filter(|_| hosted.is_open()).into_iter().flat_map(|it| it.active());
    let describe =
        |it: &ShareEpoch| Some((it.number.to_string(), seal.describe_missing_root(it.number)?));
    let mut missing: BTreeMap<String, String> = active.filter_map(describe).collect();
    if missing.is_empty() {
        *had_all = Instant::now();
    } else if had_all.elapsed() < MISSING_ROOT_GRACE {
        missing.clear();
    }
    node.findings.replace_all(FindingKind::RootKeyMissing, missing);
}

/// Decrypts this node's share, encrypts the share again under a newly approved seal, and destroys
/// older keys in the HSM.
pub(super) async fn reconcile_hsm(DomainHost { node, hosted }: DomainHost) {
    let mut epochs_at_last_cleanup = None;
    // The HSM's worker has its own pauses.
    let backs_off = node.config.seal.kms_keys().next().is_some() || node.config.seal.file.is_some();
    let mut pause = ROUND_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let is_unwrapped = unwrap_own_share(&hosted).await;
        let failure = rewrap_own_share(&node, &hosted).await.err().map(|error| error.message);
        if let Some(reason) = &failure {
            warn!(reason, "the share is not under the configured seal yet");
        }
        pause = match backs_off && (!is_unwrapped || failure.is_some()) {
            true => KMS_PAUSE_MAX.min(pause * 2),
            false => ROUND_INTERVAL,
        };
        node.findings.set(FindingKind::JobFailing, "change of the seal", failure);
        let stored_epochs = hosted.seal().stored_epochs();
        let last_dealt = hosted.seal().last_dealt();
        let epochs = Some((stored_epochs, last_dealt, hosted.seal().newest_epoch()));
        if epochs != epochs_at_last_cleanup && destroy_unused_hsm_keys(&hosted).await {
            epochs_at_last_cleanup.clone_from(&epochs);
        }
        let is_overdue = epochs != epochs_at_last_cleanup && hosted.is_open();
        let failure = is_overdue.then_some("the HSM may still hold the keys of older shares");
        node.findings.set(FindingKind::JobFailing, "clean-up of the HSM", failure);
    }
}

/// Commits the acknowledgement of this node's share and its kind of seal, if missing from the
/// records.
async fn acknowledge_share(hosted: &Arc<HostedDomain>) -> Result<(), RequestError> {
    let (inputs, guards) = dealing_inputs(hosted)?;
    for number in inputs.epochs.active().map(|epoch| epoch.number) {
        let Some(kind) = hosted.seal().seal_kind(number) else { continue };
        // A share file may be forged, and an older member cannot read a record with a newer seal.
        if kind.feature_level() > hosted.feature_level() {
            continue;
        }
        let me = hosted.raft_id();
        let Some(write) = dealing::acknowledge_share(&inputs.epochs, number, me, kind) else {
            continue;
        };
        let event = SystemEvent {
            action: AuditAction::AcknowledgeShare.name(),
            resources: vec![hosted.name.clone()],
            parameters: vec![("epoch", number.to_string()), ("seal", kind.as_str().to_owned())],
            ..SystemEvent::default()
        };
        return commit_event_without_retry(hosted, &event, &[write], guards).await.map(drop);
    }
    Ok(())
}

/// Sends the encrypted root key of the pending dealing to each member that has not acknowledged a
/// share. The member derives its share from the root key.
async fn deliver_missing(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Result<(), RequestError> {
    let Some(pending) = hosted.share_epochs()?.and_then(|epochs| epochs.pending) else {
        return Ok(());
    };
    // This dealing removed a stolen node. The attacker has the old root key, and can pass for any
    // other member. So only the processes that an operator authenticated for the dealing get the
    // new root key.
    if hosted.seal().stored_share(pending.number).is_some_and(|stored| stored.after_theft) {
        return Ok(());
    }
    let (DealingInputs { operator, .. }, _) = dealing_inputs(hosted)?;
    let plan = hosted.with_keyring(|keyring| keyring?.sign_plan(pending, operator));
    let Some(plan) = plan else { return Ok(()) };
    let pending = &plan.dealing;
    let missing: Vec<RaftId> = pending.unacknowledged().collect();
    let roster = hosted.roster()?;
    let members = roster.voters();
    let waiting = members.iter().filter(|member| missing.contains(&RaftId(member.raft_id)));
    let deliver = async |member: &Member| {
        // The delivery contains the new root key, so the member must prove to hold the old one.
        let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
        let mut client = node.dialer.client(&member.name, &member.peer, to, RequiredProof::Open)?;
        let recipient = recipients(std::slice::from_ref(member)).ok().and_then(|mut all| all.pop());
        let recipient = recipient.ok_or_else(|| unavailable("the member has no valid key"))?;
        let delivery = hosted
            .with_keyring(|keyring| keyring?.deliver(&plan, &recipient, &mut SystemEntropy))
            .ok_or_else(|| unavailable("this node does not hold the new root key"))?;
        call(STORE_TIMEOUT, client.store_share(delivery.to_request(&plan))).await?;
        Ok::<_, RequestError>(())
    };
    let sent = waiting.map(async |member| {
        let name = &member.name;
        match deliver(member).await {
            Ok(()) => info!(name, epoch = %pending.number, "a member has stored its missed share"),
            Err(error) => {
                debug!(name, reason = error.message, "cannot deliver a missed share, trying again");
            }
        }
    });
    join_all(sent).await;
    Ok(())
}

/// Completes the pending dealing after the last acknowledgement.
async fn complete_dealing(hosted: &Arc<HostedDomain>) -> Result<(), RequestError> {
    let is_due = |epoch: &ShareEpoch| epoch.unacknowledged().next().is_none();
    let pending = hosted.share_epochs()?.and_then(|epochs| epochs.pending);
    if !pending.as_ref().is_some_and(is_due) {
        return Ok(());
    }
    let (inputs, guards) = dealing_inputs(hosted)?;
    let number = inputs.epochs.newest().number;
    let Some(writes) = dealing::complete_pending(inputs) else { return Ok(()) };
    let event = SystemEvent {
        action: AuditAction::CompleteShareEpoch.name(),
        resources: vec![hosted.name.clone()],
        parameters: vec![("epoch", number.to_string())],
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &writes, guards).await?;
    info!(epoch = %number, "the rotation of the root key is complete: older shares and root keys will be deleted");
    Ok(())
}

/// Ends a reservation that is older than any dealing. `since` has the reservation of the last round,
/// and the time at which this node first saw it.
async fn end_stale_reservation(
    hosted: &HostedDomain,
    since: &mut Option<(EpochNumber, Instant)>,
) -> Result<(), RequestError> {
    let Some(reservation) = open_reservation(hosted)? else { return Ok(()) };
    let seen = since.filter(|(number, _)| *number == reservation.number);
    let (_, first_seen) = *since.insert(seen.unwrap_or((reservation.number, Instant::now())));
    let is_leader = hosted.replica.status().leader == Some(hosted.raft_id().0);
    if is_leader && first_seen.elapsed() > RESERVATION_AGE_MAX {
        end_reservation(hosted, reservation).await?;
    }
    Ok(())
}
