//! `conclave operator recover`: opens a node with operator shares alone.
//!
//! A node normally *opens* (gets the root key) by combining its Shamir share with the shares of
//! other members. If too many members are lost, k people can combine their *operator shares* into
//! the operator key instead. The records hold each valid root key, encrypted to the operator key.
//!
//! After `conclave recover begin` has rebuilt the node from a single disk or snapshot, the node
//! also becomes the only member. The node *deals* a new root key to itself (with a single share,
//! under a new *epoch* number), removes the lost members, and audits the source of the recovery.
//! Until then, no record has the node's Raft id, and the node holds no share. The operator shares
//! authorize the step, because the record of an authorized principal may be lost.
//!
//! The same txn begins a client hold, adds the node's region, and gives up the audit history that
//! the source lacked, as far as the operators have asked. It also records the node's certificate, if
//! that is newer than the source. The node serves no request before this txn, nor before it has added
//! the keys from the journal (`backup::journal::restore`).

#![expect(clippy::disallowed_methods, reason = "parses operator shares for a recovery")]

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, precondition, unavailable};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::{LOSSLESS, MADE_WITH_SHARES, Step};
use conclave_crypto::{Key, SystemEntropy};
use conclave_history::PlanError;
use conclave_kms::residency::check_new_regions;
use conclave_proto::Feature;
use conclave_proto::record::{Admissions, ClientHold, RecoveryPoint};
use conclave_proto::seal::{RecoverDomain, SignedApproval};
use conclave_proto::v1::RecoveredNode;
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::members::recipients;
use conclave_seal::membership::Placement;
use conclave_seal::operator_share::{OperatorShare, all_signing_keys};
use conclave_seal::pool::{OperatorSharePool, PoolError, PoolProgress};
use conclave_seal::{EpochNumber, Keyring, OperatorKey, OperatorKeyRecord, dealing};
use conclave_store::{AuditStart, Kind, ReadError, RecordId, View, Write, feature_level};
use prost::Message;
use tracing::{info, warn};

use crate::admin::outcome::Phase;
use crate::admin::procedure::{AdminProcedure, lock_admin};
use crate::backup::journal::restore::{RestoreStart, wait_for_restore};
use crate::execute::system_events::{
    SystemEvent, commit_event_without_retry, record_or_defer_event,
};
use crate::hosted::HostedDomain;
use crate::hosted::dealing_inputs::unconfirmed_dealing_inputs;
use crate::hosted::records::{Guards, read_with_guard};
use crate::key_journal::RestoreOutcome;
use crate::recovery::admit_region;
use crate::unseal::operator::{SubmittedShares, share_refused};
use crate::unseal::own_share::store_own_share;

/// How long the response waits for the node to open. Without a quorum, the node waits for other
/// nodes to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// A sole member that does not open fails the recovery, so a slow disk gets more time. Below the
/// default timeout of a client, which should get the reason.
const OPEN_ALONE_TIMEOUT: Duration = Duration::from_secs(25);

/// Opens this node with the operator key alone. The operator shares authorize the call. A recovered
/// node also becomes the only member, under a new root key.
pub(crate) async fn recover_with_shares(
    procedure: &AdminProcedure<'_>,
    submitted: &SubmittedShares,
) -> Result<RecoveredNode, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let began = Instant::now();
    procedure.set_resources(&[&hosted.name]);
    procedure.add_shares(submitted.genuine_numbers(hosted));
    // A rate limit bounds the refusals. Each refusal gets an entry, also on a retry.
    procedure.reach(Phase::Audited);
    check_region(hosted)?;
    let (operator, shares) = combine_operator_shares(hosted, submitted)?;
    record_or_defer_event(hosted, procedure.event(vec![Step::Begin.to_parameter()])).await;
    // The plan in the newest share file may never have been committed, and may lack the root key
    // of the applied records.
    let planned = hosted.seal().operator_record().cloned();
    let records = [hosted.operator_key().ok().flatten(), planned].into_iter().flatten();
    let roots: BTreeMap<EpochNumber, Key> =
        records.flat_map(|record| operator.unwrap_roots(hosted.domain_id(), &record)).collect();
    let Some((number, newest_root)) = roots.last_key_value() else {
        return Err(precondition("the records of this node have no root key for these operators"));
    };
    let number = *number;
    let has_other_id = contradicts_configured_id(hosted, &operator, newest_root);
    warn!(epoch = %number, "opening with operator shares alone");
    // Start with the newest root key, whose share authenticates the disk. Older root keys may have
    // leaked.
    let mut newest_genuine = None;
    for (epoch, root) in roots.into_iter().rev() {
        // Any attacker can encrypt a root key to the operators and plant the key on a stopped
        // node's disk. So require evidence from the identity key, which derives from the operator
        // key: a signature in the share file, or the identity key itself in the decrypted records.
        let (domain, known) = (hosted.domain_id(), operator.domain());
        let plan = hosted.seal().stored_share(epoch).map(|stored| stored.plan.clone());
        let is_genuine = plan.is_some_and(|plan| plan.check(domain, known).is_ok())
            || hosted
                .decrypt_keyring(&root)
                .is_ok_and(|it| it.identity_key().keys().domain() == known);
        let mut seal = hosted.seal();
        submitted.check_not_sealed_since(node)?;
        if is_genuine && seal.adopt_root(epoch, &root) {
            drop(seal);
            // A new member has no share of the complete root key, but needs the key to reach a
            // member that has missed the pending one.
            hosted.install_root_after(newest_genuine, epoch, root);
            newest_genuine.get_or_insert(epoch);
        }
    }
    if !hosted.holds_root() && has_other_id {
        // The text has no id, because an impostor could send the same text with its own.
        return Err(precondition(
            "`domain_id` in this node's configuration is of later operator shares, or of another domain. To go on with these shares, put the id that was printed with them into `domain_id` and CONCLAVE_DOMAIN_ID, and restart the node",
        ));
    }
    if !hosted.holds_root() {
        let detail = hosted.detail();
        return Err(precondition(format!(
            "the records of this node contain no valid root key. The disk may be forged or damaged: recover from another disk. {detail}"
        )));
    }
    procedure.reach(Phase::Changed);
    // The former seal may be lost, so a recovery also approves the configured seal.
    node.is_seal_approved.store(true, Ordering::Relaxed);
    hosted.shares_changed.notify_one();
    let alone = hosted.is_recovery_pending();
    let limit = if alone { OPEN_ALONE_TIMEOUT } else { OPEN_TIMEOUT };
    let is_open = tokio::time::timeout(limit, hosted.wait_until_open()).await.is_ok();
    if !is_open && alone {
        return Err(unavailable(format!("the recovered node does not open: {}", hosted.detail())));
    }
    let share_epoch = match alone {
        true => become_sole_member(procedure, &operator, &shares).await?,
        false => {
            info!("recovered: run `conclave operator rotate-root` next");
            number
        }
    };
    // A large journal takes longer than a client waits. The restore then goes on by itself.
    let restoring_keys = !wait_for_restore(hosted, began + OPEN_ALONE_TIMEOUT).await;
    let RestoreOutcome { restored_keys, restored_stored_keys, skipped_keys, lost_aliases } =
        hosted.journal.restore_outcome();
    let state = hosted.state().as_str().to_owned();
    let clients_held = hosted.clients_held_since_ms()?.is_some();
    Ok(RecoveredNode {
        state,
        share_epoch: share_epoch.0,
        alone,
        clients_held,
        restoring_keys,
        restored_keys,
        restored_stored_keys,
        skipped_keys,
        lost_aliases,
    })
}

/// Whether the records belong to these operators, but cannot prove the configured domain id. This
/// happens if the operator shares were replaced after the backup or the disk was written.
fn contradicts_configured_id(hosted: &HostedDomain, operator: &OperatorKey, root: &Key) -> bool {
    let Ok(keyring) = Keyring::open(root, &hosted.replica.view()) else { return false };
    let identity = keyring.identity_key();
    identity.keys().domain() == operator.domain()
        && hosted.known_id().verify_proof(&identity.sign(&[]), &[]).is_err()
}

/// Checks that this node may have the root key. Returns the next placement, if the operators have
/// added the node's region when they began the recovery.
fn check_region(hosted: &HostedDomain) -> Result<Option<Placement>, RequestError> {
    let (placement, node) = (hosted.placement(), (hosted.name.as_str(), hosted.region.as_str()));
    match hosted.dir.recovered.as_ref().filter(|_| hosted.awaits_recovery_txn()) {
        Some(recovered) => admit_region(placement.as_ref(), node, recovered.add_region.as_deref())
            .map_err(|error| precondition(error.to_string())),
        None => match placement.map(|placement| placement.check(node.0, node.1)) {
            Some(Err(foreign)) => Err(precondition(format!(
                "{foreign}; restart the node with a certificate of an allowed region"
            ))),
            _ => Ok(None),
        },
    }
}

/// Combines operator shares. Returns the operator key and the shares that were needed.
fn combine_operator_shares(
    hosted: &HostedDomain,
    shares: &SubmittedShares,
) -> Result<(OperatorKey, Vec<OperatorShare>), RequestError> {
    if let Some(reason) = hosted.unseal_disabled() {
        return Err(precondition(reason));
    }
    let record = hosted.seal().operator_record().cloned();
    let record =
        record.ok_or_else(|| unavailable("the domain's records are not known here yet"))?;
    let (mut pool, mut taken) = (OperatorSharePool::default(), Vec::<OperatorShare>::new());
    for (position, text) in (1..).zip(shares.iter()) {
        let refused = |reason: PoolError| match reason {
            PoolError::Record => share_refused(reason),
            _ => RequestError {
                message: PlanError::Share { position, reason }.to_string(),
                ..share_refused(reason)
            },
        };
        let progress = pool.add(text, hosted.domain_id(), &record, 0).map_err(refused)?;
        let share = OperatorShare::from_text(text).map_err(PoolError::from).map_err(refused)?;
        if taken.iter().all(|other| other.share.x != share.share.x) {
            taken.push(share);
        }
        if let PoolProgress::Complete(key) = progress {
            return Ok((key, taken));
        }
    }
    let (held, threshold) = (pool.len(), record.split.threshold());
    Err(invalid(format!(
        "{held} distinct operator shares were given, but the threshold is {threshold}"
    )))
}

/// Deals a new root key to this open node alone, and removes all other members. Nodes of the old
/// group stop on seeing the approvals signed with `shares`.
async fn become_sole_member(
    procedure: &AdminProcedure<'_>,
    operator: &OperatorKey,
    shares: &[OperatorShare],
) -> Result<EpochNumber, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let _admin_lock = lock_admin(node).await?;
    let (before, members_guard) = procedure.roster_with_guard()?;
    let (mut inputs, mut guards) = unconfirmed_dealing_inputs(hosted)?;
    // The records may come from a tampered copy. Only the operators with the submitted shares get
    // the new root key.
    let is_theirs = |record: &&OperatorKeyRecord| record.is_key(hosted.domain_id(), operator);
    let theirs = inputs.operator.generations().find(is_theirs).cloned();
    let theirs = theirs.ok_or_else(|| precondition("these records are of other operators"))?;
    // A stolen member may have added signing keys of its own, to approve new nodes later.
    let signing_keys = all_signing_keys(shares, theirs.split);
    let signing_keys = signing_keys.map_err(|error| unavailable(error.to_string()))?;
    inputs.operator = OperatorKeyRecord { previous: None, signing_keys, ..theirs };
    guards.insert(RecordId::singleton(Kind::Members), members_guard);

    let mut extras = recovery_extras(hosted, &mut guards)?;
    let recorded = procedure.prepare_own_record().await?;
    extras.parameters.extend(recorded.to_parameter("recordedSerials"));
    extras.writes.extend(recorded.writes);

    let (counter, counter_guard) = read_with_guard(&hosted.replica.view(), Kind::ShareCounter)?;
    let (number, reserve) = dealing::reserve_epoch(&counter, &inputs.epochs)
        .map_err(|error| unavailable(error.to_string()))?;
    let mut reserving = guards.clone();
    reserving.insert(RecordId::singleton(Kind::ShareCounter), counter_guard);
    let parameters = vec![Step::Deal.to_parameter(), ("epoch", number.to_string())];
    let event = recovery_event(procedure, parameters);
    commit_event_without_retry(hosted, &event, &[reserve], reserving).await?;

    let member = node.member_record(hosted.raft_id().0);
    let recipients = recipients(std::slice::from_ref(&member))
        .map_err(|error| precondition(error.to_string()))?;
    let dealt = hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        dealing::prepare(
            keyring,
            &inputs,
            &dealing::DealingParams::new(number, &recipients),
            &mut SystemEntropy,
        )
        .map_err(|error| precondition(error.to_string()))
    })?;
    let me = hosted.raft_id();
    let share = dealt.epoch.derive_holder_secrets(hosted.domain_id(), &dealt.root, me);
    let share = share.map_err(|error| unavailable(error.to_string()))?;
    let seal = store_own_share(node, hosted, share, dealt.plan(), false, &|| Ok(())).await?;
    let acknowledged = BTreeMap::from([(me, seal)]);
    let mut writes =
        dealt.writes(&acknowledged, true).map_err(|error| unavailable(error.to_string()))?;
    let recovery = sign_recovery(hosted, shares)?;
    // The recovered records may not know that a join token was used, so all earlier approvals end.
    let theft_ms = hosted.replica.own_clock_ms();
    let mut roster = before.clone().recovered(member, recovery);
    hosted.mark_if_promoted(&before, &mut roster)?;
    roster.set_theft_ms(theft_ms);
    roster.set_recovery_point(extras.point);
    if hosted.dir.recovered.as_ref().is_some_and(|from| from.source_raft_id == 0) {
        roster.mark_restored();
    }
    writes.push(roster.to_write());
    writes.extend(extras.writes);
    writes.push(Write::put(
        RecordId::singleton(Kind::Admissions),
        Admissions::default().encode_to_vec(),
    ));
    let event =
        recovery_event(procedure, [source_parameters(hosted, number), extras.parameters].concat());
    let revision = commit_event_without_retry(hosted, &event, &writes, guards).await?;
    warn!(epoch = %number, "this node is the only member now, under a new root key");
    procedure.adopt_root(&dealt, revision.log_index.0).await?;
    info!("grow the domain again with `conclave node add`");
    Ok(number)
}

/// The parts of the recovery's txn that depend on the options and on the feature level.
#[derive(Default)]
struct RecoveryExtras {
    writes: Vec<Write>,
    parameters: Vec<(&'static str, String)>,
    point: Option<RecoveryPoint>,
}

/// Turns the operators' options from `conclave recover begin` into writes, and adds their guards.
/// The disk key has authenticated the options.
fn recovery_extras(
    hosted: &HostedDomain,
    guards: &mut Guards,
) -> Result<RecoveryExtras, RequestError> {
    let (mut extras, level) = (RecoveryExtras::default(), hosted.feature_level());
    let recovered = hosted.dir.recovered.as_ref();
    let Some(from) = recovered else { return Ok(extras) };
    let start_guard = hosted.replica.view().guard(&AuditStart::RECORD);
    let first = hosted.audit_start()?.head.size;
    // The kept history has no gap, so the entries before the last gap go too.
    if from.accept_audit_loss
        && let Some(start) = hosted.replica.audit_start_after_gaps()
        && start.head.size > first
    {
        guards.insert(AuditStart::RECORD, start_guard);
        extras.parameters.push(("lostAuditFirst", first.to_string()));
        extras.parameters.push(("lostAuditEnd", start.head.size.to_string()));
        extras.writes.push(start.to_write());
    }
    let restore = RestoreStart::read(hosted, from)?;
    // An older node would serve the held clients, or misread the keys from the journal.
    let hold_level = if from.hold_clients { Feature::Regions.level() } else { 0 };
    let next_level = level.max(hold_level).max(restore.feature_level);
    if !Feature::Regions.is_in(next_level) {
        return Ok(extras);
    }
    extras.point = Some(RecoveryPoint {
        domain_id: hosted.domain_id().0.to_vec(),
        committed_index: from.committed_index,
        audit_size: from.audit_size,
        audit_head: from.audit_head.clone(),
        replayed_index: from.replayed.map_or(0, |replayed| replayed.log_index),
        restore_ms: 0,
    });
    if next_level > level {
        extras.writes.push(feature_level::raise_to(next_level));
        extras.parameters.push(("featureLevel", next_level.to_string()));
    }
    if Feature::KeyJournal.is_in(next_level) {
        extras.writes.push(restore.write);
    }
    if from.hold_clients {
        let hold = ClientHold { since_ms: hosted.replica.own_clock_ms() };
        extras.writes.push(Write::put(RecordId::singleton(Kind::ClientHold), hold.encode_to_vec()));
        extras.parameters.push(("holdClients", true.to_string()));
    }
    let placement_guard = hosted.replica.view().guard(&Placement::RECORD);
    if let Some(next) = check_region(hosted)? {
        let regions = next.to_record().regions;
        let (rules, rules_guard) = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            check_new_regions(&hosted.replica.view(), keyring, &regions)
                .map_err(|error| precondition(error.to_string()))
        })?;
        guards.extend([(Placement::RECORD, placement_guard), (rules, rules_guard)]);
        extras.writes.push(next.to_write());
        extras.parameters.push(("addRegion", hosted.region.clone()));
        extras.parameters.push(("regions", regions.join(",")));
    }
    Ok(extras)
}

/// Signs the approvals of the recovery, as evidence for the nodes of the old group.
fn sign_recovery(
    hosted: &HostedDomain,
    shares: &[OperatorShare],
) -> Result<Vec<SignedApproval>, ReadError> {
    let action = Action::RecoverDomain(RecoverDomain { raft_id: hosted.raft_id().0 });
    // Clients refuse a group with an earlier recovery time, so the time grows despite a slow clock.
    let now_ms = hosted.replica.own_clock_ms().max(hosted.recovery_ms()? + 1);
    Ok(shares
        .iter()
        .map(|share| approval::sign(&action, share, now_ms, VALID_MS_DEFAULT))
        .collect())
}

/// Describes the source of the recovery for the audit log.
fn source_parameters(hosted: &HostedDomain, number: EpochNumber) -> Vec<(&'static str, String)> {
    let mut parameters = vec![Step::Commit.to_parameter(), ("epoch", number.to_string())];
    parameters.push(("members", format!("{}={}", hosted.name, hosted.region)));
    if let Some(from) = &hosted.dir.recovered {
        let shares: Vec<String> = from.shares.iter().map(ToString::to_string).collect();
        parameters.extend([
            ("sourceRaftId", from.source_raft_id.to_string()),
            ("sourceIndex", from.last_index.to_string()),
            ("sourceTerm", from.last_term.to_string()),
            ("sourceCommittedIndex", from.committed_index.to_string()),
            ("sourceTimeMs", from.time_ms.to_string()),
            ("sourceAuditSize", from.audit_size.to_string()),
            ("sourceAuditHead", hex::encode(&from.audit_head)),
            ("madeMs", from.created_ms.to_string()),
            (MADE_WITH_SHARES, shares.join(",")),
        ]);
        if let Some(replayed) = from.replayed {
            parameters.extend([
                ("replayedIndex", replayed.log_index.to_string()),
                ("replayedTimeMs", replayed.time_ms.to_string()),
                ("replayedChanges", replayed.changes.to_string()),
                ("usesMissing", (!from.lossless).to_string()),
            ]);
        }
        let rejected: Vec<_> =
            from.rejected.iter().map(|it| format!("{}-{}", it.first, it.last)).collect();
        parameters.extend((!rejected.is_empty()).then(|| ("rejectedIndexes", rejected.join(","))));
    }
    parameters
}

fn recovery_event(
    procedure: &AdminProcedure<'_>,
    mut parameters: Vec<(&'static str, String)>,
) -> SystemEvent {
    if procedure.hosted.dir.recovered.as_ref().is_some_and(|from| from.lossless) {
        parameters.push((LOSSLESS, true.to_string()));
    }
    SystemEvent { action: AuditAction::RecoverDomain.name(), ..procedure.event(parameters) }
}
