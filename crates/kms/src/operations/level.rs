//! Refuses policies that the oldest possible node of the domain would not understand.

use conclave_policy::Policy;

use crate::operations::prelude::*;

/// An older node could not parse a policy with a newer condition key, and would fail each request
/// under the policy.
pub(super) fn check_condition_keys(txn: &mut TxnBuilder<'_>, policy: &Policy) -> Result<(), Abort> {
    if let Some(key) = policy.newest_condition_key()
        && let Some(feature) = key.feature()
        && !txn.reads.has(feature)?
    {
        return Err(Refusal::from(feature.too_early(format!("the condition key {key}"))).into());
    }
    Ok(())
}
