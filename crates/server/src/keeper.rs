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

use crate::ceremony::effects::carry_out;
use crate::ceremony::members::{EXCLUDED, LEFT_BEHIND, REMOVED};
use crate::ceremony::{opening, tending};
use crate::dialer::Wanted;
use crate::drain::Fitness;
use crate::hosted::Hosted;
use crate::listener::told_to;
use crate::node::Node;
use crate::peer;
use crate::resealing;
use crate::scheduler;
use crate::system_events::{SystemEvent, commit};

/// Between rounds while nothing is applied.
const TICK: Duration = Duration::from_millis(250);
/// Between rounds however much is applied: nothing here is urgent.
const PACE: Duration = Duration::from_millis(20);
/// Between rounds of asking the others whether this node still belongs to them.
const BELONGS_EVERY: Duration = Duration::from_secs(5);

/// Starts the loop; it ends with the node, with the domain, or when told to stop.
pub(crate) fn start(node: &Arc<Node>, hosted: &Arc<Hosted>, stop: watch::Receiver<bool>) {
    // Operators may come as soon as the node answers.
    let mut seen = Seen::default();
    keep_following(hosted, &mut seen);
    tending::start(node, hosted, stop.clone());
    tokio::spawn(opening::run(Arc::downgrade(hosted), stop.clone()));
    resealing::start(hosted, stop.clone());
    scheduler::start(node, hosted, stop.clone());
    tokio::spawn(run(Arc::downgrade(node), Arc::downgrade(hosted), seen, stop));
}

async fn run(
    node: Weak<Node>,
    hosted: Weak<Hosted>,
    mut seen: Seen,
    mut stop: watch::Receiver<bool>,
) {
    let Some(mut applied) = hosted.upgrade().map(|hosted| hosted.replica.applied_watch()) else {
        return;
    };
    let mut fitness = Fitness::default();
    let mut belonged = None::<Instant>;
    let mut adding_key = tokio::spawn(async {});
    loop {
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TICK) => {}
            () = told_to(&mut stop) => return,
        }
        tokio::time::sleep(PACE).await;
        let (Some(node), Some(hosted)) = (node.upgrade(), hosted.upgrade()) else { return };
        keep_following(&hosted, &mut seen);
        fitness.look(&node, &hosted);
        if hosted.is_open() {
            refresh(&hosted);
            // Whoever keeps this from being committed must not keep the node from following the records.
            if adding_key.is_finished() {
                let hosted = Arc::clone(&hosted);
                adding_key = tokio::spawn(async move { add_audit_key(&hosted).await });
            }
        }
        let is_due = belonged.is_none_or(|at| at.elapsed() >= BELONGS_EVERY);
        if is_due && hosted.seal().state() != SealState::Sealed {
            belonged = Some(Instant::now());
            tokio::spawn(async move { check_belongs(&node, &hosted).await });
        }
    }
}

/// A node that was away during its removal, or during a recovery, gets no log entry about it, because nobody sends the
/// node any. The node asks the members. Refusals must last, because a member that has just started may not know yet who
/// belongs to the domain.
async fn check_belongs(node: &Arc<Node>, hosted: &Arc<Hosted>) {
    let mut why = why_outside(node, hosted).await;
    if why == Some(REMOVED) {
        tokio::time::sleep(BELONGS_EVERY).await;
        why = why_outside(node, hosted).await;
    }
    if let Some(why) = why
        && hosted.seal().state() != SealState::Sealed
    {
        warn!(why, "all keys wiped");
        node.seal_by_order(hosted);
        hosted.set_detail(why);
    }
}

/// Why this node does not belong to the domain any more, if most of the others refuse it or one of them was recovered.
/// Only open nodes of the domain count: a thief with the TLS keys of the others must not make this node wipe its keys.
async fn why_outside(node: &Arc<Node>, hosted: &Arc<Hosted>) -> Option<&'static str> {
    let members = hosted.members().filter(|_| !hosted.awaits_members())?;
    let operators = hosted.operator_key()?;
    let (mut others, mut refusing) = (0, 0);
    for member in members.members.iter().filter(|m| m.raft_id != hosted.raft_id().0) {
        others += 1;
        let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
        let wanted = Wanted::Of(hosted.known_id());
        let Ok(mut client) = peer::client_of(node, &member.name, &member.peer, to, wanted) else {
            continue;
        };
        let asked = peer::timed(
            peer::STATUS_TIMEOUT,
            client.node_status(NodeStatusRequest { asker: hosted.raft_id().0 }),
        )
        .await;
        let Err(status) = asked else { continue };
        refusing += usize::from(status.code() == Code::PermissionDenied);
        if let Ok(hello) = peer::timed(peer::STATUS_TIMEOUT, client.hello(HelloRequest {})).await
            && approval::recovered(&hello.recovery, hosted.domain_id(), &operators)
                > hosted.raft_id()
        {
            return Some(LEFT_BEHIND);
        }
    }
    (refusing * 2 > others).then_some(REMOVED)
}

/// Digests of the records last looked at.
#[derive(Default)]
struct Seen {
    epoch: Option<BlobDigest>,
    counter: Option<BlobDigest>,
    operator: Option<BlobDigest>,
    members: Option<BlobDigest>,
    /// When the last compromised node was removed, as of the last share epoch.
    theft_ms: Option<u64>,
}

fn keep_following(hosted: &Arc<Hosted>, seen: &mut Seen) {
    if let Err(error) = follow(hosted, seen) {
        error!(%error, "the disk refused a share; sealing this node");
        hosted.wipe();
    }
}

fn follow(hosted: &Arc<Hosted>, seen: &mut Seen) -> Result<(), crate::folder::FolderError> {
    let (epoch, counter, operator, members) = {
        let view = hosted.replica.view();
        (
            view.digest(&RecordId::singleton(Kind::ShareEpoch)),
            view.digest(&RecordId::singleton(Kind::ShareCounter)),
            view.digest(&RecordId::singleton(Kind::OperatorKey)),
            view.digest(&RecordId::singleton(Kind::Members)),
        )
    };
    let is_other_dealing = (epoch, counter) != (seen.epoch, seen.counter);
    if operator != seen.operator
        && let Some(record) = hosted.operator_key()
    {
        hosted.seal().operator_key_changed(record);
        seen.operator = operator;
    }
    if (epoch, members) != (seen.epoch, seen.members)
        && let Some(record) = hosted.share_epochs()
    {
        hosted.refuse_removed(&record);
        seen.members = members;
    }
    if epoch != seen.epoch
        && let Some(record) = hosted.share_epochs()
    {
        let effects = hosted.seal().epochs_changed(record.clone());
        hosted.drop_old_roots(&record, &hosted.seal());
        let theft_ms = hosted.members().map(|members| members.theft_ms);
        if seen.theft_ms.is_some_and(|known| Some(known) != theft_ms) {
            hosted.replica.forget_disks();
        }
        seen.theft_ms = theft_ms;
        let lost_its_share = effects.iter().any(|effect| matches!(effect, Effect::DropKeyring));
        carry_out(hosted, effects)?;
        seen.epoch = epoch;
        hosted.news.notify_one();
        if lost_its_share {
            warn!("this node holds no share any more: all keys wiped");
            hosted.wipe();
            hosted.set_detail(if hosted.is_member() { EXCLUDED } else { REMOVED });
        }
    }
    if is_other_dealing && let Some(dealings) = hosted.dealings() {
        let effects = hosted.seal().drop_given_up(&dealings);
        carry_out(hosted, effects)?;
        seen.counter = counter;
    }
    hosted.seal().tick(hosted.replica.own_clock_ms());
    Ok(())
}

fn refresh(hosted: &Hosted) {
    if let Err(error) = hosted.refresh_keyring() {
        error!(%error, "the keyring cannot be read anew");
    }
}

/// Keeps one audit key ahead of the segment being written.
async fn add_audit_key(hosted: &Hosted) {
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
    let sealed = hosted.with_keyring(|keyring| {
        keyring.map(|keyring| {
            let under = keyring.domain_keys_guard();
            let key = Key::generate(&mut SystemEntropy);
            let mut message = SecretKey { key: key.expose().to_vec(), number };
            let plaintext = Zeroizing::new(message.encode_to_vec());
            message.key.zeroize();
            (keyring.seal_record(&id, &plaintext, &mut SystemEntropy), under)
        })
    });
    let Some((sealed, under)) = sealed else { return };
    // A stolen member may have planted the key after it, which would become the newest one.
    let planted = RecordId::numbered(Kind::AuditKey, number + 1);
    let writes = [Write::put(id, sealed), Write::delete(planted)];
    let happened = SystemEvent {
        action: "AddAuditKey",
        parameters: vec![("number", number.to_string())],
        ..SystemEvent::default()
    };
    let added = commit(hosted, &happened, &writes, || {
        if hosted.replica.view().digest(&id).is_some() {
            return Err(tonic::Status::already_exists("another node was first"));
        }
        if hosted.replica.view().guard(&under.0) != under.1 {
            return Err(tonic::Status::aborted("the domain key was rotated meanwhile"));
        }
        Ok(BTreeMap::from([(id, None), (planted, hosted.replica.view().guard(&planted)), under]))
    })
    .await;
    if let Err(status) = added {
        tracing::debug!(status = status.message(), "no audit key added");
    }
}
