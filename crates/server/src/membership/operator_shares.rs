//! `conclave operator deal`: replaces the operator shares, the Shamir shares that people hold. Any
//! k shares make the *operator key*, which can decrypt the root key.
//!
//! The command makes two calls:
//!
//! 1. *Prepare* generates a new operator key in memory, and returns its shares. k holders of
//!    current shares must sign an approval that names the receiving principal. So neither an
//!    operator's certificate alone nor an approval for another principal yields the root key.
//! 2. *Commit* makes the new shares valid. The commit also *deals* a new root key (each node gets a
//!    new share), so no node's share stays encrypted under the old operator key.
//!
//! If the request names a stolen node, the commit removes the node too (see `theft`).

#![expect(clippy::disallowed_methods, reason = "returns new operator shares")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, precondition, unavailable, unfinished};
use conclave_audit::parameters::{APPROVED_BY, Step};
use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::seal::DealOperatorShares;
use conclave_proto::v1::{DealtOperatorShares, NewOperatorShares, OperatorSharesPlan};
use conclave_seal::approval::Action;
use conclave_seal::dealing::NewOperators;
use conclave_seal::{OperatorSplit, RecoveryKind};
use parking_lot::MutexGuard;
use tokio::sync::oneshot;

use crate::admin::dealing::DealingChange;
use crate::admin::domain_key::{domain_key_due, rotate_domain_key_while};
use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::admin::root_key::members_without_share;
use crate::execute::system_events::{SystemEvent, defer_event};
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::node::Node;
use crate::node::pending::PendingOperators;

/// Prepared shares are forgotten after this long.
const PREPARED_LIFETIME: Duration = Duration::from_secs(600);

/// Deals a new operator key in memory and gives the operators their shares.
pub(crate) async fn prepare_operator_shares(
    procedure: &AdminProcedure<'_>,
    request: &OperatorSharesPlan,
) -> Result<NewOperatorShares, RequestError> {
    let split = OperatorSplit::new(request.threshold, request.shares)
        .map_err(|error| invalid(error.to_string()))?;
    let AdminProcedure { node, hosted, caller, .. } = *procedure;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let (threshold, shares) = (request.threshold, request.shares);
    let principal = caller.principal.clone();
    let action = Action::DealOperatorShares(DealOperatorShares { threshold, shares, principal });
    let approved_by = procedure.check_approvals(&action, &request.approvals, 0)?;
    let stolen = match &request.compromised {
        Some(stolen) => Some(procedure.prepare_stolen_removal(stolen).await?),
        None => None,
    };
    let present = dealing_inputs(hosted)?.0.operator;
    // The level never falls, so the commit needs no guard on it.
    let recovery = RecoveryKind::at_level(hosted.feature_level());
    let (operators, texts) = NewOperators::generate_next(
        &present,
        hosted.domain_id(),
        split,
        recovery,
        &mut SystemEntropy,
    )
    .map_err(|error| unavailable(error.to_string()))?;
    let parameters =
        [Step::Prepare.to_parameter(), ("split", split.to_string()), (APPROVED_BY, approved_by)];
    procedure.commit_result(BTreeMap::new(), Vec::new(), &parameters, &[]).await?;
    let mut id = [0; 16];
    SystemEntropy.fill(&mut id);
    let response = NewOperatorShares {
        id: id.to_vec(),
        operator_shares: texts.iter().map(|text| text.expose().to_owned()).collect(),
        generation: operators.key.generation.0,
        domain_id: operators.key.domain().0.to_vec(),
    };
    let (prepared, creator) = (Instant::now(), caller.principal.clone());
    let approvers = procedure.shares();
    let (committing, commit_began) = oneshot::channel();
    *lock_pending(node) = Some(PendingOperators {
        id,
        prepared,
        operators,
        stolen,
        replaces_audit_key: request.new_audit_key,
        approvers,
        committing,
        creator,
    });
    wipe_unless_committed(procedure, id, commit_began);
    Ok(response)
}

/// Wipes the dealt keys and audits the failure, if no commit follows.
fn wipe_unless_committed(
    procedure: &AdminProcedure<'_>,
    id: [u8; 16],
    commit_began: oneshot::Receiver<()>,
) {
    let refused = "the prepared operator shares were never committed, and are void".to_owned();
    let event = SystemEvent { refused, ..procedure.event(vec![Step::End.to_parameter()]) };
    let node = Arc::downgrade(procedure.node);
    tokio::spawn(async move {
        if let Ok(Ok(())) = tokio::time::timeout(PREPARED_LIFETIME, commit_began).await {
            return;
        }
        let Some(node) = node.upgrade() else { return };
        lock_pending(&node).take_if(|pending| pending.id == id);
        if let Some(hosted) = node.hosted() {
            defer_event(&hosted, event);
        }
    });
}

/// Activates the prepared shares, together with a new root key.
pub(crate) async fn commit_operator_shares(
    procedure: &AdminProcedure<'_>,
    id: &[u8],
) -> Result<DealtOperatorShares, RequestError> {
    let AdminProcedure { node, caller, .. } = *procedure;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let prepared = lock_pending(node).take_if(|pending| {
        pending.id == id
            && pending.prepared.elapsed() < PREPARED_LIFETIME
            && pending.creator == caller.principal
    });
    let prepared = prepared.ok_or_else(|| {
        precondition(
            "these operator shares are not prepared here, or an earlier call has used them; destroy no set of shares yet",
        )
    })?;
    let PendingOperators { operators, stolen, replaces_audit_key, approvers, committing, .. } =
        prepared;
    let _ = committing.send(());
    procedure.add_shares(approvers);
    let mut dealt = match stolen {
        Some(stolen) => {
            procedure.set_resources(&[&stolen.name]);
            procedure.remove_stolen_node(stolen, operators).await?
        }
        None => deal_to_members(procedure, operators).await?,
    };
    if replaces_audit_key {
        dealt.audit_verifier_key = procedure.replace_audit_key().await.map_err(unfinished)?;
    }
    Ok(dealt)
}

async fn deal_to_members(
    procedure: &AdminProcedure<'_>,
    operators: NewOperators,
) -> Result<DealtOperatorShares, RequestError> {
    let hosted = procedure.hosted;
    let (members, members_guard) = procedure.roster_with_guard()?;
    let operators = Some(operators);
    let change = DealingChange {
        operators,
        ..DealingChange::deal_to(procedure.newest_epoch()?, members, members_guard)
    };
    let epoch = procedure.deal(change).await?;
    // The former operators can decrypt all records under the old domain key, including future
    // writes.
    let deadline = Instant::now() + STEP_TIMEOUT;
    rotate_domain_key_while(hosted, domain_key_due, deadline).await.map_err(unfinished)?;
    let missing = members_without_share(hosted).map_err(|error| unfinished(error.into()))?;
    Ok(DealtOperatorShares { share_epoch: epoch.0, missing, ..Default::default() })
}

fn lock_pending(node: &Node) -> MutexGuard<'_, Option<PendingOperators>> {
    node.membership.pending_operators.lock()
}
