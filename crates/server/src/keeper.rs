//! What a node does unasked: follows the share epoch, keeps its keyring fresh, adds audit keys ahead
//! of need, and hands leadership on while it cannot serve. One loop over time and applied entries.
//! What concerns shares has a loop of its own, in `ceremony::tending`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::peer::{HelloRequest, NodeStatusRequest};
use conclave_proto::record::SecretKey;
use conclave_seal::{Effect, RaftId, SealState, approval};
use conclave_store::{BlobDigest, Kind, RecordId, View, Write};
use prost::Message;
use tokio::sync::watch;
use tonic::Code;
use tracing::{error, warn};
use zeroize::{Zeroize, Zeroizing};

use crate::ceremony::effects::apply_effects;
use crate::ceremony::members::{EXCLUDED, LEFT_BEHIND, REMOVED};
use crate::ceremony::{opening, tending};
use crate::dialer::RequiredProof;
use crate::drain::LeaderHealth;
use crate::hosted::HostedDomain;
use crate::listener::shutdown_requested;
use crate::node::Node;
use crate::peer;
use crate::resealing;
use crate::scheduler;
use crate::system_events::{SystemEvent, commit_event};

/// Between rounds while nothing is applied.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// Between rounds however much is applied: nothing here is urgent.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Between rounds of asking the others whether this node still belongs to them.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the loop; it ends with the node, with the domain, or when told to stop.
pub(crate) fn start_reconcilers(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    stop: watch::Receiver<bool>,
) {
    // Operators may come as soon as the node answers.
    let mut observed = ObservedRecords::default();
    follow_records_or_wipe(hosted, &mut observed);
    tending::start_share_reconcilers(node, hosted, stop.clone());
    tokio::spawn(opening::run_opener(Arc::downgrade(hosted), stop.clone()));
    resealing::start_reencryption(hosted, stop.clone());
    scheduler::start_scheduler(node, hosted, stop.clone());
    tokio::spawn(run(Arc::downgrade(node), Arc::downgrade(hosted), observed, stop));
}

async fn run(
    node: Weak<Node>,
    hosted: Weak<HostedDomain>,
    mut observed: ObservedRecords,
    mut stop: watch::Receiver<bool>,
) {
    let Some(mut applied) = hosted.upgrade().map(|hosted| hosted.replica.applied_watch()) else {
        return;
    };
    let mut leader_health = LeaderHealth::default();
    let mut last_removal_check = None::<Instant>;
    let mut adding_key = tokio::spawn(async {});
    loop {
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
            () = shutdown_requested(&mut stop) => return,
        }
        tokio::time::sleep(INTERVAL_MIN).await;
        let (Some(node), Some(hosted)) = (node.upgrade(), hosted.upgrade()) else { return };
        follow_records_or_wipe(&hosted, &mut observed);
        leader_health.check(&node, &hosted);
        if hosted.is_open() {
            refresh_keyring(&hosted);
            // Whoever keeps this from being committed must not keep the node from following the records.
            if adding_key.is_finished() {
                let hosted = Arc::clone(&hosted);
                adding_key = tokio::spawn(async move { add_audit_key(&hosted).await });
            }
        }
        let is_due = last_removal_check.is_none_or(|at| at.elapsed() >= REMOVAL_CHECK_INTERVAL);
        if is_due && hosted.seal().state() != SealState::Sealed {
            last_removal_check = Some(Instant::now());
            tokio::spawn(async move { seal_if_removed(&node, &hosted).await });
        }
    }
}

/// A node that was away during its removal, or during a recovery, gets no log entry about it, because nobody sends the
/// node any. The node asks the members. Refusals must last, because a member that has just started may not know yet who
/// belongs to the domain.
async fn seal_if_removed(node: &Arc<Node>, hosted: &Arc<HostedDomain>) {
    let mut reason = find_removal_reason(node, hosted).await;
    if reason == Some(REMOVED) {
        tokio::time::sleep(REMOVAL_CHECK_INTERVAL).await;
        reason = find_removal_reason(node, hosted).await;
    }
    if let Some(reason) = reason
        && hosted.seal().state() != SealState::Sealed
    {
        warn!(reason, "all keys wiped");
        node.wipe_by_operator(hosted);
        hosted.set_detail(reason);
    }
}

/// Why this node does not belong to the domain any more, if most of the others refuse it or one of them was recovered.
/// Only open nodes of the domain count: a thief with the TLS keys of the others must not make this node wipe its keys.
async fn find_removal_reason(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Option<&'static str> {
    let members = hosted.members().filter(|_| !hosted.is_recovery_pending())?;
    let operators = hosted.operator_key()?;
    let (mut others, mut refusing) = (0, 0);
    for member in members.members.iter().filter(|m| m.raft_id != hosted.raft_id().0) {
        others += 1;
        let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
        let required = RequiredProof::Domain(hosted.known_id());
        let Ok(mut client) = peer::client(node, &member.name, &member.peer, to, required) else {
            continue;
        };
        let response = peer::call(
            peer::STATUS_TIMEOUT,
            client.node_status(NodeStatusRequest { asker: hosted.raft_id().0 }),
        )
        .await;
        let Err(status) = response else { continue };
        refusing += usize::from(status.code() == Code::PermissionDenied);
        if let Ok(info) = peer::call(peer::STATUS_TIMEOUT, client.hello(HelloRequest {})).await
            && approval::recovered(&info.recovery, hosted.domain_id(), &operators)
                > hosted.raft_id()
        {
            return Some(LEFT_BEHIND);
        }
    }
    (refusing * 2 > others).then_some(REMOVED)
}

/// Digests of the records last looked at.
#[derive(Default)]
struct ObservedRecords {
    epoch: Option<BlobDigest>,
    counter: Option<BlobDigest>,
    operator: Option<BlobDigest>,
    members: Option<BlobDigest>,
    /// When the last compromised node was removed, as of the last share epoch.
    theft_ms: Option<u64>,
}

fn follow_records_or_wipe(hosted: &Arc<HostedDomain>, observed: &mut ObservedRecords) {
    if let Err(error) = follow_records(hosted, observed) {
        error!(%error, "the disk refused a share; sealing this node");
        hosted.wipe();
    }
}

fn follow_records(
    hosted: &Arc<HostedDomain>,
    observed: &mut ObservedRecords,
) -> Result<(), crate::folder::DataDirError> {
    let (epoch, counter, operator, members) = {
        let view = hosted.replica.view();
        (
            view.digest(&RecordId::singleton(Kind::ShareEpoch)),
            view.digest(&RecordId::singleton(Kind::ShareCounter)),
            view.digest(&RecordId::singleton(Kind::OperatorKey)),
            view.digest(&RecordId::singleton(Kind::Members)),
        )
    };
    let is_other_dealing = (epoch, counter) != (observed.epoch, observed.counter);
    if operator != observed.operator
        && let Some(record) = hosted.operator_key()
    {
        hosted.seal().operator_key_changed(record);
        observed.operator = operator;
    }
    if (epoch, members) != (observed.epoch, observed.members)
        && let Some(record) = hosted.share_epochs()
    {
        hosted.refuse_removed(&record);
        observed.members = members;
    }
    if epoch != observed.epoch
        && let Some(record) = hosted.share_epochs()
    {
        let effects = hosted.seal().epochs_changed(record.clone());
        hosted.drop_old_roots(&record, &hosted.seal());
        let theft_ms = hosted.members().map(|members| members.theft_ms);
        if observed.theft_ms.is_some_and(|known| Some(known) != theft_ms) {
            hosted.replica.forget_disks();
        }
        observed.theft_ms = theft_ms;
        let lost_its_share = effects.iter().any(|effect| matches!(effect, Effect::DropKeyring));
        apply_effects(hosted, effects)?;
        observed.epoch = epoch;
        hosted.shares_changed.notify_one();
        if lost_its_share {
            warn!("this node holds no share any more: all keys wiped");
            hosted.wipe();
            hosted.set_detail(if hosted.is_member() { EXCLUDED } else { REMOVED });
        }
    }
    if is_other_dealing && let Some(dealings) = hosted.dealings() {
        let effects = hosted.seal().drop_given_up(&dealings);
        apply_effects(hosted, effects)?;
        observed.counter = counter;
    }
    hosted.seal().tick(hosted.replica.own_clock_ms());
    Ok(())
}

fn refresh_keyring(hosted: &HostedDomain) {
    if let Err(error) = hosted.refresh_keyring() {
        error!(%error, "the keyring cannot be read anew");
    }
}

/// Keeps one audit key ahead of the segment being written.
async fn add_audit_key(hosted: &HostedDomain) {
    let segment = hosted.replica.view().state().segment().number;
    let newest = {
        let view = hosted.replica.view();
        let mut newest = 0;
        // Numbered from 1 without gaps.
        while view.digest(&RecordId::numbered(Kind::AuditKey, newest + 1)).is_some() {
            newest += 1;
        }
        newest
    };
    if newest == 0 || newest > segment {
        return;
    }
    let number = newest + 1;
    let id = RecordId::numbered(Kind::AuditKey, number);
    let encrypted = hosted.with_keyring(|keyring| {
        keyring.map(|keyring| {
            let keys_guard = keyring.domain_keys_guard();
            let key = Key::generate(&mut SystemEntropy);
            let mut message = SecretKey { key: key.expose().to_vec(), number };
            let plaintext = Zeroizing::new(message.encode_to_vec());
            message.key.zeroize();
            (keyring.seal_record(&id, &plaintext, &mut SystemEntropy), keys_guard)
        })
    });
    let Some((encrypted, keys_guard)) = encrypted else { return };
    // A stolen member may have planted the key after it, which would become the newest one.
    let planted = RecordId::numbered(Kind::AuditKey, number + 1);
    let writes = [Write::put(id, encrypted), Write::delete(planted)];
    let event = SystemEvent {
        action: "AddAuditKey",
        parameters: vec![("number", number.to_string())],
        ..SystemEvent::default()
    };
    let added = commit_event(hosted, &event, &writes, || {
        if hosted.replica.view().digest(&id).is_some() {
            return Err(tonic::Status::already_exists("another node was first"));
        }
        if hosted.replica.view().guard(&keys_guard.0) != keys_guard.1 {
            return Err(tonic::Status::aborted("the domain key was rotated meanwhile"));
        }
        Ok(BTreeMap::from([
            (id, None),
            (planted, hosted.replica.view().guard(&planted)),
            keys_guard,
        ]))
    })
    .await;
    if let Err(status) = added {
        tracing::debug!(status = status.message(), "no audit key added");
    }
}
