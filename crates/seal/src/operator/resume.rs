//! The statement of `conclave standby resume`: the holder of one operator share says that nobody
//! has promoted a standby.
//!
//! The statement is an [`approval`](super::approval) that names the *challenge* of each fenced
//! node. A node chooses its challenge and lets the challenge expire, so no wall clock counts.

use conclave_proto::seal::{Approval, ResumeStandby, SignedApproval};
use prost::Message;

use crate::ids::DomainId;
use crate::operator::OperatorKeyRecord;
use crate::operator::approval::{self, Action, ApprovalError};
use crate::operator::share::OperatorShare;

/// More than a domain has members.
const CHALLENGES_MAX: usize = 255;

/// A statement with a verified signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumeStatement {
    /// The principal that may submit the statement.
    pub principal: String,
    /// The number of the operator share.
    pub share: u8,
    /// The fences that the statement lifts.
    pub challenges: Vec<[u8; 32]>,
}

/// Signs a statement that only `principal` can submit. `now_ms` is the Unix time.
pub fn sign(
    share: &OperatorShare,
    principal: &str,
    challenges: Vec<Vec<u8>>,
    now_ms: u64,
) -> SignedApproval {
    let statement = ResumeStandby { principal: principal.to_owned(), challenges };
    approval::sign(&Action::ResumeStandby(statement), share, now_ms, 0)
}

/// Verifies a statement against the current operator shares.
///
/// # Errors
/// [`ApprovalError`].
pub fn check(
    signed: &SignedApproval,
    domain: DomainId,
    record: &OperatorKeyRecord,
) -> Result<ResumeStatement, ApprovalError> {
    let Ok(Approval { action: Some(Action::ResumeStandby(statement)), expires_ms, .. }) =
        Approval::decode(&signed.approval[..])
    else {
        return Err(ApprovalError::Malformed);
    };
    let challenges = statement.challenges.iter().map(|bytes| bytes[..].try_into().ok());
    let challenges = challenges.collect::<Option<Vec<[u8; 32]>>>();
    let challenges = challenges.filter(|challenges| challenges.len() <= CHALLENGES_MAX);
    let challenges = challenges.ok_or(ApprovalError::Malformed)?;
    let principal = statement.principal.clone();
    let action = Action::ResumeStandby(statement);
    let share = approval::check_one(&action, signed, domain, record, (0, expires_ms))?;
    Ok(ResumeStatement { principal, share: share.ok_or(ApprovalError::Malformed)?, challenges })
}
