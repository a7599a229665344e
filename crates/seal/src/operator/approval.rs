//! Approvals: k operators authorize an action by signing with keys derived from their shares. The
//! shares stay with the operators.
//!
//! Each operator holds one of m Shamir shares of the operator key. An action is, for example,
//! adding a node or replacing the operator shares. Operators sign independently
//! (`conclave operator approve`), and approvals for the same action add up. The server verifies the
//! approvals in a request against the public keys in the operator key record (`check`).

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_proto::seal::{self, SignedApproval};
use prost::Message;

use crate::ids::DomainId;
use crate::labels;
use crate::operator::OperatorKeyRecord;
use crate::operator::share::OperatorShare;
use crate::operator::split::OPERATOR_SHARES_MAX;

pub use conclave_proto::seal::approval::Action;

/// The default validity of an approval, in milliseconds.
pub const VALID_MS_DEFAULT: u64 = 60 * 60 * 1000;
/// The maximum validity of an approval, in milliseconds.
pub const VALID_MS_MAX: u64 = 7 * 24 * VALID_MS_DEFAULT;
/// The tolerated lead of an operator's clock over cluster time, in milliseconds.
pub(crate) const CLOCK_SKEW_MS: u64 = 15 * 60 * 1000;

/// The prefix of an approval's base64url text.
pub const PREFIX: &str = "conclave-approval-1:";

/// Signs `action` with an operator share at the Unix time `now_ms`. The approval is valid for
/// `valid_ms`, which must not exceed [`VALID_MS_MAX`].
pub fn sign(action: &Action, share: &OperatorShare, now_ms: u64, valid_ms: u64) -> SignedApproval {
    let expires_ms = now_ms + valid_ms;
    let approval = seal::Approval { expires_ms, action: Some(action.clone()), signed_ms: now_ms };
    let approval = approval.encode_to_vec();
    let message = labels::approval_message(share.domain, &approval);
    let signature = share.signing_key().sign(&message).to_vec();
    SignedApproval { approval, operator: share.share.x.into(), signature }
}

/// Encodes an approval as a line of text.
pub fn to_text(approval: &SignedApproval) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(approval.encode_to_vec()))
}

/// Decodes a line of text, or returns `None` if the line is malformed. Does not verify the
/// signature.
pub fn from_text(text: &str) -> Option<SignedApproval> {
    let bytes = URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
    SignedApproval::decode(&bytes[..]).ok()
}

/// The start code (the fingerprint of a node's process) in the first approval that adds the node
/// `name`. Does not verify signatures.
pub fn find_start_code(name: &str, approvals: &[SignedApproval]) -> Option<String> {
    approvals.iter().find_map(|signed| {
        match seal::Approval::decode(&signed.approval[..]).ok()?.action? {
            Action::AddNode(node) if node.name == name => Some(node.start_code),
            _ => None,
        }
    })
}

/// Checks that at least k operators approved `action` at `since_ms` or later, and returns the
/// operators' numbers. Additional invalid approvals are ignored, because an operator may approve
/// again after an approval expired.
///
/// # Errors
/// [`ApprovalError`].
pub fn check(
    action: &Action,
    approvals: &[SignedApproval],
    domain: DomainId,
    record: &OperatorKeyRecord,
    (since_ms, now_ms): (u64, u64),
) -> Result<Vec<u8>, ApprovalError> {
    let (mut approved_by, mut first_error) = (BTreeSet::new(), None);
    let mut unrelated = 0;
    for signed in approvals {
        match check_one(action, signed, domain, record, (since_ms, now_ms)) {
            Ok(Some(operator)) => approved_by.extend([operator]),
            Ok(None) => unrelated += 1,
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let (found, threshold) = (approved_by.len(), record.split.threshold());
    if found < usize::from(threshold) {
        return Err(first_error.unwrap_or(match unrelated {
            0 => ApprovalError::TooFew { found, threshold },
            _ => ApprovalError::OtherChange { found, threshold, unrelated },
        }));
    }
    Ok(approved_by.into_iter().collect())
}

/// The numbers of the operators with a genuine signature for `action`, whatever its time. For the
/// audit log only: the result authorizes nothing.
pub fn find_signers(
    action: &Action,
    approvals: &[SignedApproval],
    domain: DomainId,
    record: &OperatorKeyRecord,
) -> BTreeSet<u8> {
    let signer = |signed| match check_one(action, signed, domain, record, (0, 0)) {
        Ok(operator) => operator,
        Err(ApprovalError::Expired { operator }) => Some(operator),
        Err(_) => None,
    };
    approvals.iter().filter_map(signer).collect()
}

/// Verifies an approval and returns the operator's number, or `None` if the approval is for a
/// different action.
pub(super) fn check_one(
    action: &Action,
    signed: &SignedApproval,
    domain: DomainId,
    record: &OperatorKeyRecord,
    (since_ms, now_ms): (u64, u64),
) -> Result<Option<u8>, ApprovalError> {
    let approval = seal::Approval::decode(signed.approval.as_slice());
    let approval = approval.map_err(|_| ApprovalError::Malformed)?;
    if approval.action.as_ref() != Some(action) {
        return Ok(None);
    }
    let operator = u8::try_from(signed.operator).unwrap_or(0);
    let at = usize::from(operator).checked_sub(1).ok_or(ApprovalError::Malformed)?;
    let key = record.signing_keys.get(at).ok_or(ApprovalError::Signature { operator })?;
    let message = labels::approval_message(domain, &signed.approval);
    key.verify(&message, &signed.signature).map_err(|_| ApprovalError::Signature { operator })?;
    // The signer chooses the expiry, so also refuse an expiry beyond the maximum validity.
    let latest = now_ms.saturating_add(VALID_MS_MAX + CLOCK_SKEW_MS);
    if !(now_ms..=latest).contains(&approval.expires_ms) {
        return Err(ApprovalError::Expired { operator });
    }
    if approval.signed_ms < since_ms {
        return Err(ApprovalError::Outdated { operator });
    }
    Ok(Some(operator))
}

/// The maximum number of approvals in a request: every operator approves 8 new nodes.
pub const APPROVALS_MAX: usize = 8 * OPERATOR_SHARES_MAX as usize;

/// The approvals do not authorize the action. `operator` is the number of an operator's share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ApprovalError {
    #[error("an approval cannot be read; create a new approval with `conclave operator approve`")]
    Malformed,
    #[error(
        "the approval of operator {operator} has a wrong signature: the share belongs to another domain, or was replaced; use the newest operator shares"
    )]
    Signature { operator: u8 },
    #[error(
        "the approval of operator {operator} has expired, or the clock there is wrong; approve again"
    )]
    Expired { operator: u8 },
    /// The approval predates the admission of the member to be replaced, or predates a theft.
    #[error(
        "the approval of operator {operator} is older than the last change that concerns this node; approve again, or make a new join token"
    )]
    Outdated { operator: u8 },
    #[error(
        "{found} operators approved this, and {threshold} must: give more --share-file flags, or approvals of other operators with --approval"
    )]
    TooFew { found: usize, threshold: u8 },
    #[error(
        "{found} operators approved this, and {threshold} must. {unrelated} of the given approvals are for another change: compare each argument with the approved change, or give further approvals"
    )]
    OtherChange { found: usize, threshold: u8, unrelated: usize },
}
