//! DisableKey: makes a key unusable until EnableKey.

use super::transition::{apply_transition, key_change};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DisableKey {
    key: KeyRef,
}

impl DisableKey {
    pub(crate) fn parse(request: v1::DisableKeyRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for DisableKey {
    fn action(&self) -> Action {
        Action::DisableKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl WriteOperation for DisableKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        apply_transition(txn, &self.key, Transition::Disable)
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        Response::DisableKey(v1::DisableKeyResponse { key: key_change(outcome, domain) })
    }
}
