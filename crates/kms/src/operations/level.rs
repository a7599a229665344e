//! Refuses policies that the oldest possible node of the domain would not understand.

use conclave_policy::Policy;

use crate::model::refusal::bounds::truncated;
use crate::operations::prelude::*;

/// An older node could not parse a policy with a newer condition key, effect or action, and would
/// fail each request under the policy.
pub(super) fn check_policy_level(txn: &mut TxnBuilder<'_>, policy: &Policy) -> Result<(), Abort> {
    if let Some(key) = policy.newest_condition_key()
        && let Some(feature) = key.feature()
        && !txn.reads.has(feature)?
    {
        return Err(Refusal::from(feature.too_early(format!("the condition key {key}"))).into());
    }
    if policy.has_alerts() && !txn.reads.has(Feature::UseLimits)? {
        return Err(
            Refusal::from(Feature::UseLimits.too_early("the effect Alert".to_owned())).into()
        );
    }
    // A level never falls, so only a refusal needs the guard.
    if find_action_above(policy, txn.reads.unguarded_feature_level()).is_some()
        && let Some(action) = find_action_above(policy, txn.reads.feature_level()?)
    {
        return Err(Refusal::ActionTooEarly { given: truncated(action) }.into());
    }
    Ok(())
}

/// The first pattern of the policy that matches only actions from above `level`.
fn find_action_above(policy: &Policy, level: u32) -> Option<&str> {
    let newer = Action::ALL.iter().filter(|action| action.feature_level() > level);
    policy.find_action_needing(&newer.map(|action| action.policy_name()).collect::<Vec<_>>())
}
