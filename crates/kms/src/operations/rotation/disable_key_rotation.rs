//! DisableKeyRotation: turns automatic rotation off.

use super::common::set_rotation_period;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DisableKeyRotation {
    key: KeyRef,
}

impl DisableKeyRotation {
    pub(crate) fn parse(request: v1::DisableKeyRotationRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for DisableKeyRotation {
    fn action(&self) -> Action {
        Action::DisableKeyRotation
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl WriteOperation for DisableKeyRotation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        set_rotation_period(txn, &self.key, None)
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DisableKeyRotation(v1::DisableKeyRotationResponse {})
    }
}
