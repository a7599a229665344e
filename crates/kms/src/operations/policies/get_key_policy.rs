//! GetKeyPolicy: returns the stored policy or the default policy.

use crate::model::access::default_key_policy;
use crate::operations::prelude::*;
use crate::params::PolicyName;

#[derive(Debug)]
pub(crate) struct GetKeyPolicy {
    key: KeyRef,
}

impl GetKeyPolicy {
    pub(crate) fn parse(request: v1::GetKeyPolicyRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        PolicyName::parse(&request.policy_name)?;
        Ok(Self { key })
    }
}

impl Operation for GetKeyPolicy {
    fn action(&self) -> Action {
        Action::GetKeyPolicy
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyPolicy {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let policy = match txn.reads.key_policy(key.id)? {
            Some(stored) => stored.text.clone(),
            None => default_key_policy(txn.domain),
        };
        Ok(Response::GetKeyPolicy(v1::GetKeyPolicyResponse {
            policy,
            policy_name: PolicyName::TEXT.to_owned(),
        }))
    }
}
