//! ListKeyPolicies: returns the only policy name.

use crate::operations::prelude::*;
use crate::params::PolicyName;

#[derive(Debug)]
pub(crate) struct ListKeyPolicies {
    key: KeyRef,
}

impl ListKeyPolicies {
    pub(crate) fn parse(request: v1::ListKeyPoliciesRequest) -> Result<Self, Refusal> {
        PageLimit::parse(request.limit, 100, 1000)?;
        if !request.marker.is_empty() {
            // The only name fits on the first page, so no marker is ever valid.
            return Err(Refusal::InvalidMarker);
        }
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for ListKeyPolicies {
    fn action(&self) -> Action {
        Action::ListKeyPolicies
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for ListKeyPolicies {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.find_key(&self.key)?;
        let policy_names = vec![PolicyName::TEXT.to_owned()];
        let (next_marker, truncated) = (None, false);
        Ok(Response::ListKeyPolicies(v1::ListKeyPoliciesResponse {
            policy_names,
            next_marker,
            truncated,
        }))
    }
}
