//! This node's own Shamir share of the root key.
//!
//! A *dealing* splits a new root key into shares, and its number is the *epoch*. The *dealer* is
//! the member that sends the share, and the `Plan` is the signed description of the dealing. On
//! disk, the node's *seal* encrypts the share: the operators' public key, an HSM, a KMS or a
//! key file.
//! The share file also holds the *disk key*, the MAC key of the Raft log and the snapshots.
//!
//! `store_own_share` runs when a share arrives. The loops in `reconcile::shares` call the rest:
//!
//! - `unwrap_own_share` decrypts the share with the HSM or the KMS after each start.
//! - `rewrap_own_share` encrypts the share again after k operators have approved another seal.
//! - `change_disk_key` and `destroy_unused_hsm_keys` replace or destroy the keys of older epochs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_crypto::sharing::Share;
use conclave_remote_kms::RemoteKms;
use conclave_seal::{
    DealingState, EpochNumber, HolderSecrets, Keyring, NodeSeal, OperatorKeyRecord, Plan,
    SealEffect, SealId, SealKind, SealState, StoredShare, WrappedShare, rules,
};
use tracing::{debug, error, info, warn};

use crate::execute::system_events::{SystemEvent, record_or_defer_event};
use crate::hosted::HostedDomain;
use crate::hosted::auto_seal::AutoSealError;
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::node::Node;
use crate::peer::client::KMS_TEST_TIMEOUT;
use crate::unseal::effects::{apply_effects, apply_effects_for_request};

/// How long the recipient of a share may lag behind the leader.
const LAG_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Fails if the sender of a share is not allowed to deal.
type DealerCheck<'a> = &'a (dyn Fn() -> Result<(), RequestError> + Send + Sync);

/// Why the KMS or the key file of an empty node could not wrap a share. Init and admission ask
/// before they change a disk.
pub(crate) async fn find_seal_problem(node: &Node) -> Option<String> {
    let seal = &node.config.seal;
    if let (SealId::File, Some(source)) = (&seal.id, &seal.file) {
        return match tokio::time::timeout(KMS_TEST_TIMEOUT, source.fetch()).await {
            Ok(read) => read.err(),
            Err(_) => Some(format!("{source} does not answer")),
        };
    }
    let settings = seal.kms.clone().filter(|_| seal.id.kind() == SealKind::Kms)?;
    let kms = RemoteKms::new(settings, &node.name);
    match tokio::time::timeout(KMS_TEST_TIMEOUT, kms.test()).await {
        Ok(tested) => tested.err().map(|error| error.to_string()),
        Err(_) => Some("no answer in time; run `conclave server --check` on that node".to_owned()),
    }
}

/// Writes a new share to the disk. Returns the kind of seal that encrypts the share. `dealer`
/// refuses a dealer that is no member any more. `after_theft`: see [`StoredShare`].
pub(crate) async fn store_own_share(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    own: HolderSecrets,
    plan: Plan,
    after_theft: bool,
    dealer: DealerCheck<'_>,
) -> Result<SealKind, RequestError> {
    if let Some(reason) = hosted.unseal_disabled() {
        return Err(precondition(reason));
    }
    let number = plan.dealing.number;
    // The node may be behind the leader, or have no share of the newest root key yet.
    let began = Instant::now();
    while let Err(refused) = check_dealer(hosted, number, dealer) {
        if began.elapsed() > LAG_MAX {
            return Err(refused);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let seal = node.approved_seal(hosted);
    let wrapped = wrap_share(hosted, &seal, number, &own.share, &plan.operator).await?;
    let _lock = hosted.changing_disk_key.lock().await;
    if hosted.replica.disk_key().is_none() {
        return Err(precondition("this node is sealed"));
    }
    // The new share file keeps only one of the present disk keys, so finish an interrupted switch.
    let disk_key = hosted.replica.settle_disk_key().await;
    let disk_key = disk_key.map_err(|error| unavailable(error.to_string()))?;
    let (me, entropy) = (hosted.raft_id(), &mut SystemEntropy);
    let mut stored = StoredShare::new((wrapped, &own), plan, me, &disk_key, entropy);
    // The dealer may have been removed while the HSM encrypted the share.
    let dealings = check_dealer(hosted, number, dealer)?;
    stored.after_theft = after_theft;
    stored.log_index = dealings.as_ref().map_or(0, |dealings| dealings.log_index);
    let root = own.root.duplicate();
    update_share(hosted, number, |seal| {
        if seal.state() != SealState::Open {
            return Err(unavailable("this node was sealed meanwhile"));
        }
        let effects = seal.store_share(stored, own);
        let mut effects = effects.map_err(|error| precondition(error.to_string()))?;
        effects.extend(dealings.iter().flat_map(|dealings| seal.drop_abandoned_shares(dealings)));
        Ok(effects)
    })?;
    // Install the root key before the caller acknowledges the share. Once the dealing is committed,
    // peers may accept only the new root key as proof that this node is open.
    hosted.adopt_root(number, root);
    hosted.shares_changed.notify_one();
    let kept = hosted.seal().seal_kind(number);
    kept.ok_or_else(|| unavailable("the root key has just changed"))
}

/// Refuses an epoch that the records have not reserved, and a dealer without a valid root key.
/// Returns the dealings, if the domain is initialized.
fn check_dealer(
    hosted: &HostedDomain,
    number: EpochNumber,
    dealer: DealerCheck<'_>,
) -> Result<Option<DealingState>, RequestError> {
    let dealings = hosted.dealings()?;
    let is_possible = match &dealings {
        Some(dealings) => rules::accepts_share(dealings, number),
        // The first dealing comes before all records.
        None => number == EpochNumber(1),
    };
    if !is_possible {
        return Err(precondition(format!(
            "the domain has not reserved share epoch {number}, or has begun a later share epoch"
        )));
    }
    dealer()?;
    Ok(dealings)
}

/// Switches to the disk key of the newest share, once no older share is left. An older root key and
/// an older copy of the disk then reveal no current disk key.
pub(crate) async fn change_disk_key(hosted: &Arc<HostedDomain>) -> Result<(), RequestError> {
    let _lock = hosted.changing_disk_key.lock().await;
    let Some((epoch, key)) = hosted.seal().next_disk_key() else { return Ok(()) };
    let refused = |error: &dyn std::fmt::Display| unavailable(error.to_string());
    // The share file keeps both keys until the whole disk is under the new key.
    hosted.replica.set_disk_key(key.duplicate()).map_err(|error| refused(&error))?;
    hosted.replica.settle_disk_key().await.map_err(|error| refused(&error))?;
    update_share(hosted, epoch, |seal| {
        Ok(seal.on_disk_key_changed(epoch, &key, &mut SystemEntropy))
    })?;
    info!(%epoch, "the disk has a new key");
    Ok(())
}

/// Decrypts this node's shares with the HSM or the KMS, as far as the node needs them. Until the
/// node has a root key, its status shows the reason for a refusal. Returns false after a refusal.
pub(crate) async fn unwrap_own_share(hosted: &Arc<HostedDomain>) -> bool {
    if hosted.unseal_disabled().is_some() {
        return true;
    }
    let shares: Vec<WrappedShare> = hosted.seal().shares_to_unwrap().cloned().collect();
    let mut refusal = None;
    for share in &shares {
        let unwrapped = unwrap_share(hosted, share).await;
        refusal = refusal.or(unwrapped.err());
    }
    let Some(error) = refusal else { return true };
    // The HSM's worker logs its own failures.
    if matches!(error, AutoSealError::Kms(_)) {
        warn!(reason = %error, "the KMS does not unwrap this node's share, trying again");
    } else if matches!(error, AutoSealError::KeyFile(_)) {
        warn!(reason = %error, "the key file does not unwrap this node's share, trying again");
    }
    if !hosted.holds_root() {
        hosted.set_obstacle(error.sealed_cause(), error.status_text());
    }
    false
}

async fn unwrap_share(
    hosted: &Arc<HostedDomain>,
    share: &WrappedShare,
) -> Result<(), AutoSealError> {
    let unwrapped = hosted.auto_seals.unwrap(share).await;
    if hosted.seal().shares_to_unwrap().all(|wanted| wanted.epoch != share.epoch) {
        return Ok(()); // An operator has sealed the node, or the share is obsolete by now.
    }
    let effects = hosted.seal().on_hsm_unwrapped(share.epoch, &unwrapped?);
    let effects = effects.map_err(|reason| AutoSealError::of(share, reason))?;
    let seal = share.wrap.kind().noun();
    info!(epoch = %share.epoch, "the {seal} has unwrapped this node's share");
    hosted.set_detail("");
    if let Err(error) = apply_effects(hosted, effects) {
        error!(%error, "cannot save this node's key share: check the disk");
    }
    // Wake the reconciler, which requests the other members' shares.
    hosted.shares_changed.notify_one();
    Ok(())
}

/// Encrypts this node's share again after the approval of another seal. Fails if that seal refuses.
pub(crate) async fn rewrap_own_share(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Result<(), RequestError> {
    let seal = node.approved_seal(hosted);
    let copy = |(epoch, share): (EpochNumber, &Share)| {
        (epoch, Share { x: share.x, y: share.y.duplicate() })
    };
    let Some((epoch, share)) = hosted.seal().next_share_to_rewrap(&seal).map(copy) else {
        return Ok(());
    };
    let operators = match dealing_inputs(hosted) {
        Ok((inputs, _)) => inputs.operator,
        Err(error) => {
            debug!(reason = error.message, "the share keeps its seal for now");
            return Ok(());
        }
    };
    let Some(dealing) = hosted.seal().dealing(epoch).cloned() else { return Ok(()) };
    let plan = |keyring: Option<&Keyring>| keyring?.sign_plan(dealing, operators.clone());
    let Some(plan) = hosted.with_keyring(plan) else { return Ok(()) };
    let wrapped = wrap_share(hosted, &seal, epoch, &share, &operators).await?;
    let event = SystemEvent {
        action: AuditAction::ChangeSeal.name(),
        resources: vec![hosted.name.clone()],
        parameters: vec![("epoch", epoch.to_string()), ("seal", seal.to_string())],
        ..SystemEvent::default()
    };
    update_share(hosted, epoch, |seal| Ok(seal.on_rewrapped(wrapped, plan, &mut SystemEntropy)))?;
    info!(%epoch, seal = seal.to_string(), "the share is under another seal now");
    record_or_defer_event(hosted, event).await;
    Ok(())
}

/// Changes a share in memory and on disk under the same lock. Only a persisted share may be
/// acknowledged, and the HSM must keep the key of every persisted share. After a disk error, the
/// old share stays.
fn update_share(
    hosted: &Arc<HostedDomain>,
    epoch: EpochNumber,
    update: impl FnOnce(&mut NodeSeal) -> Result<Vec<SealEffect>, RequestError>,
) -> Result<(), RequestError> {
    let mut seal = hosted.seal();
    let before = seal.stored_share(epoch).cloned();
    let effects = update(&mut seal)?;
    apply_effects_for_request(hosted, effects)
        .inspect_err(|_| seal.on_persist_failed(epoch, before))
}

/// Destroys the keys in the HSM that encrypt no share any more. Returns false if the HSM refuses.
pub(crate) async fn destroy_unused_hsm_keys(hosted: &Arc<HostedDomain>) -> bool {
    let Some(token) = hosted.auto_seals.hsm() else { return true };
    // The share files name the keys in use, and are authenticated only once the node is open.
    if !hosted.is_open() {
        return false;
    }
    match token.destroy_keys(|epoch| hosted.seal().is_hsm_key_unused(epoch)).await {
        Ok(0) => true,
        Ok(destroyed) => {
            info!(destroyed, "keys of older node shares were destroyed in the token");
            true
        }
        Err(_) => false,
    }
}

async fn wrap_share(
    hosted: &HostedDomain,
    seal: &SealId,
    epoch: EpochNumber,
    share: &Share,
    operators: &OperatorKeyRecord,
) -> Result<WrappedShare, RequestError> {
    if !seal.kind().is_automatic() {
        let (domain, own) = (hosted.domain_id(), (hosted.name.as_str(), share));
        return WrappedShare::wrap_for_operators(operators, domain, epoch, own, &mut SystemEntropy)
            .map_err(|error| unavailable(error.to_string()));
    }
    hosted.check_seal_allowed(seal)?;
    let name = &hosted.name;
    hosted.auto_seals.wrap(seal, epoch, share).await.map_err(|error| match error {
        AutoSealError::NoHsm => precondition("this node has no HSM configured"),
        AutoSealError::Hsm(reason) => unavailable(format!("the HSM of {name} refused: {reason}")),
        AutoSealError::Kms(reason) => unavailable(format!("the KMS of {name} failed: {reason}")),
        AutoSealError::KeyFile(reason) => {
            unavailable(format!("the key file of {name} failed: {reason}"))
        }
    })
}
