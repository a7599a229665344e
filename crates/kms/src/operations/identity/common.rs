//! Lookups and checks shared by the operations of workload identity.

use std::sync::Arc;

use conclave_proto::seal::SignedApproval;
use conclave_seal::approval::{APPROVALS_MAX, ApprovalError};

use crate::engine::authorize::use_operator_approvals;
use crate::engine::reads::DOMAIN;
use crate::model::identity::issuer::Issuer;
use crate::model::identity::widening::IdentityChange;
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

pub(crate) fn limit_approvals(
    approvals: Vec<SignedApproval>,
) -> Result<Vec<SignedApproval>, Refusal> {
    check_len("approvals", approvals.len(), 0, APPROVALS_MAX, "")?;
    Ok(approvals)
}

/// Checks that k operators have approved `change` after `changed_ms`, and advances that time. Under
/// a delegation, the authorization has checked the approvals that stand in for theirs.
pub(super) fn use_approvals(
    txn: &mut TxnBuilder<'_>,
    changed_ms: &mut u64,
    change: &IdentityChange,
    approvals: &[SignedApproval],
) -> Result<(), Abort> {
    if txn.is_delegated {
        *changed_ms = txn.now_ms.max(*changed_ms);
        return Ok(());
    }
    use_operator_approvals(txn, changed_ms, (&change.to_action(), approvals), |error| match error {
        ApprovalError::Outdated { operator } => {
            IdentityRefusal::OutdatedApproval { operator }.into()
        }
        source => IdentityRefusal::NotApproved { change: change.noun(), source }.into(),
    })
}

pub(super) fn find_issuer(txn: &mut TxnBuilder<'_>, name: &str) -> Result<Arc<Issuer>, Abort> {
    txn.require(Feature::WorkloadIdentity)?;
    let issuer = txn.reads.issuer(name)?.filter(|issuer| issuer.is_registered());
    issuer.ok_or_else(|| IdentityRefusal::UnknownIssuer { name: name.to_owned() }.into())
}

pub(super) fn put_issuer(txn: &mut TxnBuilder<'_>, issuer: &Issuer) {
    txn.put_child(DOMAIN, txn.reads.issuer_record_id(&issuer.terms.name), &issuer.encode());
}

pub(super) fn describe_issuer(audit: &mut AuditFields<'_>, name: &str) {
    audit.add_resource(format!("issuer/{name}"));
}

/// Unlike a counter, a random id does not repeat after a restore.
pub(super) fn random_id(txn: &mut TxnBuilder<'_>) -> u64 {
    u64::from_be_bytes(random_bytes(txn))
}

pub(super) fn random_bytes<const N: usize>(txn: &mut TxnBuilder<'_>) -> [u8; N] {
    let mut bytes = [0; N];
    txn.entropy.fill(&mut bytes);
    bytes
}
