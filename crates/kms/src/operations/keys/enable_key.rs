//! EnableKey: makes a disabled key usable again.

use super::transition::{apply_transition, key_change};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct EnableKey {
    key: KeyRef,
}

impl EnableKey {
    pub(crate) fn parse(request: v1::EnableKeyRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for EnableKey {
    fn action(&self) -> Action {
        Action::EnableKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl WriteOperation for EnableKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        apply_transition(txn, &self.key, Transition::Enable)
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        Response::EnableKey(v1::EnableKeyResponse { key: key_change(outcome, domain) })
    }
}
