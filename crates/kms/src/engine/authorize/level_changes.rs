//! Finds the stored statements whose effect changes when a Deny gains AWS's meaning.

use conclave_policy::Policy;
use conclave_proto::v1::PolicyChange;
use conclave_store::{Kind, RecordId};

use crate::engine::context::RequestContext;
use crate::engine::plan::DecideError;
use crate::engine::reads::Reads;
use crate::model::key_ref::KeyId;

/// A page holds the view of the records only briefly.
const RECORDS_PER_PAGE: usize = 100;

/// Scans a page of the roles and the key policies. Returns the changes, and the value of `after` for
/// the next page. The function authorizes nobody.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn find_policy_changes(
    ctx: &RequestContext<'_>,
    after: Option<RecordId>,
) -> Result<(Vec<PolicyChange>, Option<RecordId>), DecideError> {
    let reads = Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account);
    let mut records = Vec::new();
    let mut after = after;
    if after.is_none_or(|record| record.kind() == Kind::Role) {
        records = ctx.view.list(Kind::Role, after.take().as_ref(), RECORDS_PER_PAGE);
    }
    if records.len() < RECORDS_PER_PAGE {
        records.extend(ctx.view.list(Kind::KeyPolicy, after.as_ref(), RECORDS_PER_PAGE));
    }
    let mut changes = Vec::new();
    for record in &records {
        if record.kind() == Kind::KeyPolicy {
            let arn = ctx.domain.key_arn(KeyId::new(*record.id()));
            let stored = reads.unguarded_key_policy(*record)?;
            changes.extend(changes_of(&arn, "default", &stored.policy));
        } else if let Some(role) = reads.unguarded_role(*record)? {
            for owner in role.identity_policies() {
                let arn = ctx.domain.role_arn(owner.role);
                changes.extend(changes_of(&arn, owner.name, owner.policy));
            }
        }
    }
    Ok((changes, records.last().copied().filter(|_| records.len() >= RECORDS_PER_PAGE)))
}

fn changes_of(arn: &str, name: &str, policy: &Policy) -> Vec<PolicyChange> {
    let change = |(statement, callers): (String, &str)| PolicyChange {
        resource: arn.to_owned(),
        policy: name.to_owned(),
        statement,
        also_denies: callers.to_owned(),
    };
    policy.widened_denies().into_iter().map(change).collect()
}
