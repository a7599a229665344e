//! New shares for the operators, and the way in with operator shares alone.
//!
//! k holders of present shares must approve new shares and name the principal that gets them: an operator's certificate, or an
//! approval made for somebody else, gives nobody the root key. The new shares are handed out first and count from the
//! commit on. The commit deals a new root key to the nodes too, so no node's share stays under the old operator key.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_kms::{AdminAction, Caller};
use conclave_proto::seal::DealOperatorShares;
use conclave_proto::v1::{
    DealtOperatorShares, NewOperatorShares, OperatorSharesPlan, RecoveredNode,
};
use conclave_seal::approval::Action;
use conclave_seal::dealing::NewOperators;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::pool::{OperatorSharePool, PoolError, Progress};
use conclave_seal::start_code::{Method, ReplyKey};
use conclave_seal::{OperatorKey, OperatorSplit};
use prost::Message;
use tonic::Status;
use tracing::{info, warn};

use crate::ceremony::dealing::{AdminProcedure, DealingChange, STEP_TIMEOUT, dealing_inputs};
use crate::ceremony::recovering::become_sole_member;
use crate::ceremony::rooting::members_without_share;
use crate::ceremony::unsealing::{SubmittedShares, share_refused};
use crate::hosted::HostedDomain;
use crate::meta::{invalid, precondition, unavailable};
use crate::node::Node;
use crate::pending::PendingOperators;
use crate::resealing;
use crate::system_events::{SystemEvent, record_or_defer_event};

/// How long a node with the root key may take to open. Without a quorum, the node waits for other nodes to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Prepared shares are forgotten after this long.
const PREPARED_LIFETIME: Duration = Duration::from_secs(600);

/// Deals a new operator key in memory and gives the operators their shares.
pub(crate) async fn prepare_operator_shares(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    request: &OperatorSharesPlan,
) -> Result<NewOperatorShares, Status> {
    let split = OperatorSplit::new(request.threshold, request.shares)
        .map_err(|error| invalid(error.to_string()))?;
    let procedure = AdminProcedure::new(node, hosted, caller, AdminAction::DealOperatorShares);
    let _admin_lock = procedure.lock_and_refresh().await?;
    let (threshold, shares) = (request.threshold, request.shares);
    let principal = caller.principal.clone();
    let action = Action::DealOperatorShares(DealOperatorShares { threshold, shares, principal });
    let approved_by = procedure.check_approvals(&action, &request.approvals, 0);
    let outcome = match &approved_by {
        Ok(operators) => operators.clone(),
        Err(status) => status.message().to_owned(),
    };
    let parameters =
        [("step", "prepare".to_owned()), ("split", split.to_string()), ("approvedBy", outcome)];
    procedure.commit_step(BTreeMap::new(), Vec::new(), &parameters, &[]).await?;
    approved_by?;

    let stolen = match &request.compromised {
        Some(stolen) => Some(procedure.prepare_stolen_removal(stolen).await?),
        None => None,
    };
    let present = dealing_inputs(hosted)?.0.operator;
    let (operators, texts) =
        NewOperators::after(&present, hosted.domain_id(), split, &mut SystemEntropy)
            .map_err(|error| unavailable(error.to_string()))?;
    let mut id = [0; 16];
    SystemEntropy.fill(&mut id);
    let response = NewOperatorShares {
        id: id.to_vec(),
        operator_shares: texts.iter().map(|text| text.expose().to_owned()).collect(),
        generation: operators.key.generation.0,
        domain_id: operators.key.domain().0.to_vec(),
    };
    let (prepared, creator) = (Instant::now(), caller.principal.clone());
    *lock_pending(node) = Some(PendingOperators { id, prepared, operators, stolen, creator });
    // What was dealt must not stay in memory if nobody commits it.
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        tokio::time::sleep(PREPARED_LIFETIME).await;
        if let Some(node) = node.upgrade() {
            lock_pending(&node).take_if(|pending| pending.id == id);
        }
    });
    Ok(response)
}

/// Makes the prepared shares count, and deals a new root key with them.
pub(crate) async fn commit_operator_shares(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    id: &[u8],
) -> Result<DealtOperatorShares, Status> {
    let procedure = AdminProcedure::new(node, hosted, caller, AdminAction::DealOperatorShares);
    let _admin_lock = procedure.lock_and_refresh().await?;
    let prepared = lock_pending(node).take_if(|pending| {
        pending.id == id
            && pending.prepared.elapsed() < PREPARED_LIFETIME
            && pending.creator == caller.principal
    });
    let prepared = prepared.ok_or_else(|| {
        precondition(
            "these operator shares are not prepared here. If `conclave status` shows their generation, they count. If not, destroy them and run `conclave operator deal` again",
        )
    })?;
    let PendingOperators { operators, stolen, .. } = prepared;
    if let Some(stolen) = stolen {
        return procedure.remove_stolen_node(stolen, operators).await;
    }
    let (members, members_guard) = procedure.members_with_guard()?;
    let operators = Some(operators);
    let change = DealingChange { operators, ..DealingChange::deal_to(members, members_guard) };
    let epoch = procedure.deal(change).await?;
    // The operators before can open what is under the old domain key, also what is written from now on.
    let deadline = Instant::now() + STEP_TIMEOUT;
    resealing::rotate_domain_key_while(hosted, resealing::owes_rotation, deadline).await?;
    let missing = members_without_share(hosted);
    Ok(DealtOperatorShares { share_epoch: epoch.0, missing, known_keys: Vec::new() })
}

/// Opens this node with the operators' key alone. The shares are the authority. A node that leads a
/// recovered domain becomes its only member with that, under a new root key. Returns the encrypted answer.
pub(crate) async fn recover_with_shares(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    encrypted: &[u8],
) -> Result<Vec<u8>, Status> {
    let start_keys = node.start_keys();
    let given = combine_operator_shares(node, hosted, encrypted);
    let event = SystemEvent {
        refused: given.as_ref().err().map(|s| s.message().to_owned()).unwrap_or_default(),
        ..SystemEvent::by(caller, "Recover", vec![hosted.name.clone()])
    };
    record_or_defer_event(hosted, event).await;
    let (operator, shares, reply_key) = given?;
    let record = hosted.seal().operator_record().cloned();
    let roots = record.map(|record| operator.unwrap_roots(hosted.domain_id(), &record));
    let Some((number, _)) = roots.as_ref().and_then(|roots| roots.last()) else {
        return Err(precondition("the records of this node have no root key for these operators"));
    };
    let number = *number;
    warn!(epoch = %number, "opening with operator shares alone");
    // The newest first: its share tells who wrote the disk. Somebody may know older root keys.
    for (epoch, root) in roots.unwrap_or_default().into_iter().rev() {
        // Everybody can encrypt a root key to the operators, and write it to the disk of a stopped node.
        let (domain, known) = (hosted.domain_id(), operator.domain());
        let plan = hosted.seal().kept_share(epoch).map(|stored| stored.plan.clone());
        let is_genuine = plan.is_some_and(|plan| plan.check(domain, known).is_ok())
            || hosted
                .decrypt_keyring(&root)
                .is_ok_and(|it| it.identity_key().keys().domain() == known);
        let mut seal = hosted.seal();
        if !Arc::ptr_eq(&start_keys, &node.start_keys()) {
            return Err(precondition("an operator has sealed this node meanwhile"));
        }
        if is_genuine && seal.adopt(epoch, &root) {
            drop(seal);
            hosted.install_root(epoch, root);
        }
    }
    if !hosted.holds_root() {
        let detail = hosted.detail();
        return Err(precondition(format!(
            "no root key in the records of this node counts. The disk may be forged or damaged: recover from another disk. {detail}"
        )));
    }
    hosted.shares_changed.notify_one();
    let alone = hosted.is_recovery_pending();
    let is_open = tokio::time::timeout(OPEN_TIMEOUT, hosted.wait_until_open()).await.is_ok();
    if !is_open && alone {
        return Err(unavailable(format!("it does not open: {}", hosted.detail())));
    }
    let share_epoch = match alone {
        true => become_sole_member(node, hosted, caller, &operator, &shares).await?,
        false => {
            info!("recovered: deal a new root key to the nodes next");
            number
        }
    };
    let state = hosted.state().as_str().to_owned();
    let response = RecoveredNode { state, share_epoch: share_epoch.0, alone };
    Ok(reply_key.encrypt(&response.encode_to_vec(), &mut SystemEntropy))
}

/// Combines operator shares. Returns the operator key and the shares that were needed.
fn combine_operator_shares(
    node: &Node,
    hosted: &HostedDomain,
    encrypted: &[u8],
) -> Result<(OperatorKey, Vec<OperatorShare>, ReplyKey), Status> {
    if let Some(reason) = hosted.unseal_disabled() {
        return Err(precondition(reason));
    }
    let (shares, reply_key) = SubmittedShares::decrypt(node, Method::Recover, encrypted)?;
    let record = hosted.seal().operator_record().cloned();
    let record =
        record.ok_or_else(|| unavailable("the domain's records are not known here yet"))?;
    let (mut pool, mut taken) = (OperatorSharePool::default(), Vec::<OperatorShare>::new());
    for text in shares.iter() {
        let progress = pool.add(text, hosted.domain_id(), &record, 0).map_err(share_refused)?;
        let share =
            OperatorShare::from_text(text).map_err(PoolError::from).map_err(share_refused)?;
        if taken.iter().all(|other| other.share.x != share.share.x) {
            taken.push(share);
        }
        if let Progress::Complete(key) = progress {
            return Ok((key, taken, reply_key));
        }
    }
    let (held, threshold) = (pool.len(), record.split.threshold());
    Err(invalid(format!("{held} distinct operator shares were given, it takes {threshold}")))
}

fn lock_pending(node: &Node) -> MutexGuard<'_, Option<PendingOperators>> {
    node.pending_operators.lock().unwrap_or_else(PoisonError::into_inner)
}
