//! The background loop that keeps this node's keys in line with the replicated records. A round
//! runs after newly applied log entries, or after `IDLE_INTERVAL`:
//!
//! 1. Report changed records to the *seal*, the state machine for this node's Shamir shares. Each
//!    *dealing* (a sharing of a new root key) has a *share epoch* as its number. The seal returns
//!    *effects*, such as the deletion of an obsolete share. A node left without a share wipes all
//!    keys.
//! 2. Move the leadership away if this node is an unhealthy leader.
//! 3. If the node is *open* (unsealed), reload the *keyring*, the decrypted keys of the domain.
//!    Below feature level 15, also create an *entry key* for the next segment of audit entries.
//! 4. Every few seconds, ask the members whether this node was removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::unavailable;
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_proto::Feature;
use conclave_proto::v1::SealedCause;
use conclave_seal::membership::Placement;
use conclave_seal::{SealEffect, SealState};
use conclave_store::{BlobDigest, Kind, RecordId, View, Write};
use tokio::task::JoinHandle;
use tracing::{error, warn};

use crate::data_dir::error::DataDirError;
use crate::execute::accounts::refresh_account_table;
use crate::execute::system_events::{SystemEvent, commit_event};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::hosted::status_texts::{EXCLUDED, REMOVED};
use crate::node::domain_host::DomainHost;
use crate::reconcile::leader_health::LeaderHealth;
use crate::reconcile::removal_check::{REMOVAL_CHECK_INTERVAL, seal_if_removed};
use crate::tasks::Tasks;
use crate::unseal::effects::apply_effects;

/// The time between rounds while no entry is applied.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum time between rounds. No work of this loop is urgent.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

pub(super) async fn reconcile_keyring(
    DomainHost { node, hosted }: DomainHost,
    mut observed: ObservedRecords,
    tasks: Tasks,
) {
    let mut applied = hosted.replica.applied_watch();
    let mut leader_health = LeaderHealth::default();
    let mut last_removal_check = None::<Instant>;
    let mut adding_key = None::<JoinHandle<()>>;
    loop {
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
        }
        tokio::time::sleep(INTERVAL_MIN).await;
        follow_records_or_wipe(&hosted, &mut observed);
        leader_health.check(&node, &hosted, &tasks);
        let mut failure = None;
        if hosted.is_open() {
            failure = refresh_keyring(&hosted);
            failure = failure.or_else(|| Some(refresh_account_table(&hosted).err()?.message));
            // A separate task: an attacker who blocks the commit must not stop the node from
            // following the records.
            if adding_key.as_ref().is_none_or(JoinHandle::is_finished)
                && let Some(number) = due_audit_key(&hosted)
            {
                let hosted = Arc::clone(&hosted);
                let add = async move { add_audit_key(&hosted, number).await };
                adding_key = Some(tasks.once("audit key", add));
            }
        }
        node.findings.set(FindingKind::JobFailing, "keyring", failure);
        let is_due = last_removal_check.is_none_or(|at| at.elapsed() >= REMOVAL_CHECK_INTERVAL);
        if is_due && hosted.seal().state() != SealState::Sealed {
            last_removal_check = Some(Instant::now());
            let (node, hosted) = (Arc::clone(&node), Arc::clone(&hosted));
            tasks.once("removal check", async move { seal_if_removed(&node, &hosted).await });
        }
    }
}

/// The digests of the records in the last round.
#[derive(Default)]
pub(super) struct ObservedRecords {
    epoch: Option<BlobDigest>,
    counter: Option<BlobDigest>,
    operator: Option<BlobDigest>,
    members: Option<BlobDigest>,
    placement: Option<BlobDigest>,
    /// The value of `Members::theft_ms` at the last change of the share epochs: the time of the
    /// last removal of a stolen node, or of the last recovery.
    theft_ms: Option<u64>,
}

pub(super) fn follow_records_or_wipe(hosted: &Arc<HostedDomain>, observed: &mut ObservedRecords) {
    if let Err(error) = follow_records(hosted, observed) {
        error!(%error, "sealing this node: its key share cannot be saved. Check the disk, then unseal");
        hosted.wipe();
    }
}

fn follow_records(
    hosted: &Arc<HostedDomain>,
    observed: &mut ObservedRecords,
) -> Result<(), DataDirError> {
    let (epoch, counter, operator, members) = {
        let view = hosted.replica.view();
        (
            view.digest(&RecordId::singleton(Kind::ShareEpoch)),
            view.digest(&RecordId::singleton(Kind::ShareCounter)),
            view.digest(&RecordId::singleton(Kind::OperatorKey)),
            view.digest(&RecordId::singleton(Kind::Members)),
        )
    };
    let placement = hosted.replica.view().digest(&Placement::RECORD);
    if placement != observed.placement {
        hosted.refresh_allowed_regions();
        observed.placement = placement;
    }
    hosted.seal_if_foreign();
    let is_other_dealing = (epoch, counter) != (observed.epoch, observed.counter);
    // An unreadable record does not count as observed, so the next round tries again.
    if operator != observed.operator
        && let Ok(Some(record)) = hosted.operator_key()
    {
        hosted.seal().on_operator_key_changed(record);
        observed.operator = operator;
    }
    if (epoch, members) != (observed.epoch, observed.members)
        && let Ok(Some(record)) = hosted.share_epochs()
        && hosted.refuse_removed(&record).is_ok()
    {
        observed.members = members;
    }
    if epoch != observed.epoch
        && let Ok(Some(record)) = hosted.share_epochs()
    {
        // The lock is held until the effects are applied, so that `Close` wipes no newer root key.
        let mut seal = hosted.seal();
        let effects = seal.on_epochs_changed(record);
        hosted.drop_old_roots(&seal);
        let lost_its_share = effects.iter().any(|effect| matches!(effect, SealEffect::DropKeyring));
        let applied = apply_effects(hosted, effects);
        drop(seal);
        let theft_ms = hosted.known_roster().map_or(observed.theft_ms, |it| Some(it?.theft_ms()));
        // After a theft or a recovery, reset the votes and log ends that the rollback detector has
        // recorded for the other nodes.
        if observed.theft_ms.is_some_and(|known| Some(known) != theft_ms) {
            hosted.replica.forget_peer_positions();
        }
        observed.theft_ms = theft_ms;
        applied?;
        observed.epoch = epoch;
        hosted.shares_changed.notify_one();
        if lost_its_share {
            warn!("this node holds no share any more: all keys wiped");
            hosted.wipe();
            match hosted.is_member().or_omit() {
                true => hosted.set_obstacle(SealedCause::NoShare, EXCLUDED),
                false => hosted.set_obstacle(SealedCause::Removed, REMOVED),
            }
        }
    }
    if is_other_dealing && let Ok(Some(dealings)) = hosted.dealings() {
        let mut seal = hosted.seal();
        apply_effects(hosted, seal.drop_abandoned_shares(&dealings))?;
        observed.counter = counter;
    }
    hosted.seal().tick(hosted.replica.own_clock_ms());
    Ok(())
}

/// Returns the reason of a failure.
fn refresh_keyring(hosted: &HostedDomain) -> Option<String> {
    let error = hosted.refresh_keyring().err()?;
    error!(%error, "cannot reload the keyring, trying again");
    Some(error.to_string())
}

/// The number of the entry key that is due. Beside older nodes, one key stays ahead of the segment
/// being written.
fn due_audit_key(hosted: &HostedDomain) -> Option<u64> {
    let newest = hosted.with_keyring(|keyring| Some(keyring?.newest_audit_key_number()))?;
    let view = hosted.replica.view();
    let is_lasting = Feature::LastingEntryKeys.is_in(view.feature_level());
    (!is_lasting && newest <= view.state().segment().number).then_some(newest + 1)
}

async fn add_audit_key(hosted: &HostedDomain, number: u64) {
    let id = RecordId::numbered(Kind::AuditKey, number);
    let encrypted = hosted.with_keyring(|keyring| {
        keyring.map(|keyring| {
            let keys_guard = keyring.domain_keys_guard();
            (keyring.generate_entry_key(number, &mut SystemEntropy), keys_guard)
        })
    });
    let Some((encrypted, keys_guard)) = encrypted else { return };
    // A stolen member may have planted the following key, which would become the newest key.
    let planted = RecordId::numbered(Kind::AuditKey, number + 1);
    let writes = [Write::put(id, encrypted), Write::delete(planted)];
    let event = SystemEvent {
        action: AuditAction::AddAuditKey.name(),
        parameters: vec![("number", number.to_string())],
        ..SystemEvent::default()
    };
    let added = commit_event(hosted, &event, &writes, || {
        if hosted.replica.view().digest(&id).is_some() {
            return Err(unavailable("another node was first"));
        }
        if hosted.replica.view().guard(&keys_guard.0) != keys_guard.1 {
            return Err(unavailable("the domain key was rotated meanwhile"));
        }
        Ok(BTreeMap::from([
            (id, None),
            (planted, hosted.replica.view().guard(&planted)),
            keys_guard,
        ]))
    })
    .await;
    if let Err(error) = added {
        tracing::debug!(status = error.message, "no entry key added");
    }
}
