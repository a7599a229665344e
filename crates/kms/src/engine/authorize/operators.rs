//! The approvals of k operators, for a change that must not be repeated with the same approvals.

use conclave_audit::parameters::OPERATORS;
use conclave_proto::seal::{Approval, SignedApproval};
use conclave_seal::approval::{self, ApprovalError};
use prost::Message;

use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::refusal::Refusal;

/// The tolerated lead of an operator's clock over cluster time, in milliseconds.
const CLOCK_LEAD_MS_MAX: u64 = 15 * 60_000;

/// Checks that k operators have approved `action` after `changed_ms`, the time of a record's last
/// change, and advances that time. So no approval works twice, and none undoes a later change.
pub(crate) fn use_operator_approvals(
    txn: &mut TxnBuilder<'_>,
    changed_ms: &mut u64,
    (action, approvals): (&approval::Action, &[SignedApproval]),
    refuse: impl Fn(ApprovalError) -> Refusal,
) -> Result<(), Abort> {
    let ((operator_key, theft_ms), domain) = (txn.reads.operator_key()?, txn.keyring.domain());
    let period = (theft_ms.max(*changed_ms), txn.now_ms);
    let operators =
        approval::check(action, approvals, domain, &operator_key, period).map_err(&refuse)?;
    let operators: Vec<_> = operators.iter().map(u8::to_string).collect();
    txn.add_parameter(OPERATORS, operators.join(","));

    *changed_ms = txn.now_ms.max(*changed_ms);
    for signed in approvals {
        let signers =
            approval::find_signers(action, std::slice::from_ref(signed), domain, &operator_key);
        let (Some(&operator), Ok(genuine)) = (signers.first(), Approval::decode(&*signed.approval))
        else {
            continue;
        };
        // Such an approval would either work again, or outdate all others until its time.
        if genuine.signed_ms > txn.now_ms + CLOCK_LEAD_MS_MAX {
            return Err(refuse(ApprovalError::Expired { operator }).into());
        }
        *changed_ms = (genuine.signed_ms + 1).max(*changed_ms);
    }
    Ok(())
}
