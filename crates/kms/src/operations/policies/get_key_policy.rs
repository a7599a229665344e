//! GetKeyPolicy: returns the stored policy or the default policy.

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
            None => default_policy(txn.domain),
        };
        Ok(Response::GetKeyPolicy(v1::GetKeyPolicyResponse {
            policy,
            policy_name: PolicyName::TEXT.to_owned(),
        }))
    }
}

/// The policy of a key without a stored policy, formatted as in AWS KMS.
fn default_policy(domain: &DomainInfo) -> String {
    let root = domain.root_arn();
    format!(
        r#"{{
  "Version" : "2012-10-17",
  "Id" : "key-default-1",
  "Statement" : [ {{
    "Sid" : "Enable IAM User Permissions",
    "Effect" : "Allow",
    "Principal" : {{
      "AWS" : "{root}"
    }},
    "Action" : "kms:*",
    "Resource" : "*"
  }} ]
}}"#
    )
}

#[cfg(test)]
mod tests {
    use conclave_policy::{AccessRequest, Policy};

    use super::*;

    #[test]
    fn the_default_policy_is_valid_and_locks_nobody_out() {
        let domain = DomainInfo { name: "eu".into(), account: "000000000001".into() };
        let policy = Policy::parse(&default_policy(&domain)).unwrap();
        policy.check_account(&domain.account).unwrap();
        let (principal, action, resource) = ("ada", "kms:PutKeyPolicy", "arn:aws:kms:eu:1:key/2");
        let account = &domain.account;
        assert!(policy.allows_unconditionally(&AccessRequest {
            account,
            principal,
            action,
            resource
        }));
    }
}
