//! Share proofs: an operator shows that a share still exists, without revealing the share.
//!
//! A proof is an [`approval`](super::approval) of the action `ProveShare`. The record keeps the
//! signed time and not the time of arrival, so a replayed proof changes nothing.

use conclave_proto::record::{OperatorShareProof, ShareProofs};
use conclave_proto::seal::{Approval, ProveShare, SignedApproval};
use prost::Message;

use crate::ids::DomainId;
use crate::operator::OperatorKeyRecord;
use crate::operator::approval::{self, Action, ApprovalError, CLOCK_SKEW_MS};
use crate::operator::share::OperatorShare;

/// Signs a proof that only `principal` can submit. `now_ms` is the Unix time.
pub fn sign(share: &OperatorShare, principal: &str, now_ms: u64) -> SignedApproval {
    approval::sign(&action(principal), share, now_ms, CLOCK_SKEW_MS)
}

/// Verifies a proof from `principal` against the current operator shares.
///
/// # Errors
/// [`ShareProofError`].
pub fn check(
    signed: &SignedApproval,
    principal: &str,
    domain: DomainId,
    record: &OperatorKeyRecord,
    now_ms: u64,
) -> Result<OperatorShareProof, ShareProofError> {
    let checked = approval::check_one(&action(principal), signed, domain, record, (0, now_ms));
    let share = match checked {
        Ok(Some(share)) => share,
        Ok(None) | Err(ApprovalError::Malformed) => return Err(ShareProofError::Malformed),
        Err(ApprovalError::Signature { .. }) => return Err(ShareProofError::Signature),
        Err(_) => return Err(ShareProofError::Time),
    };
    let Approval { signed_ms, .. } =
        Approval::decode(&signed.approval[..]).map_err(|_| ShareProofError::Malformed)?;
    if signed_ms.abs_diff(now_ms) > CLOCK_SKEW_MS {
        return Err(ShareProofError::Time);
    }
    Ok(OperatorShareProof { generation: record.generation.0, share: share.into(), signed_ms })
}

/// Adds `proof` unless the share has a newer proof, and drops the proofs of other generations.
pub fn insert(proofs: &mut ShareProofs, proof: &OperatorShareProof) {
    let operators = &mut proofs.operators;
    operators.retain(|known| known.generation == proof.generation);
    match operators.iter_mut().find(|known| known.share == proof.share) {
        Some(known) => known.signed_ms = known.signed_ms.max(proof.signed_ms),
        None => operators.push(*proof),
    }
    operators.sort_by_key(|known| known.share);
}

fn action(principal: &str) -> Action {
    Action::ProveShare(ProveShare { principal: principal.to_owned() })
}

/// A proof is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ShareProofError {
    #[error("the request contains no share proof of this principal; run `conclave operator prove`")]
    Malformed,
    #[error(
        "this is not a current operator share of this domain: the share belongs to another domain, was replaced, or comes from a `conclave operator deal` that has not committed"
    )]
    Signature,
    #[error(
        "the time of the proof is more than 15 minutes from the node's clock; correct the wrong clock, and prove again"
    )]
    Time,
}
