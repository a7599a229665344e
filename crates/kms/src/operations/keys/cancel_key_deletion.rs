//! CancelKeyDeletion: cancels a scheduled destruction and leaves the key disabled.

use super::transition::{apply_transition, key_change};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CancelKeyDeletion {
    key: KeyRef,
}

impl CancelKeyDeletion {
    pub(crate) fn parse(request: v1::CancelKeyDeletionRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for CancelKeyDeletion {
    fn action(&self) -> Action {
        Action::CancelKeyDeletion
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl WriteOperation for CancelKeyDeletion {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        apply_transition(txn, &self.key, Transition::CancelDeletion)
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let Some(key) = outcome.key else { return Response::Done };
        Response::CancelKeyDeletion(v1::CancelKeyDeletionResponse {
            key_id: domain.key_arn(key.id),
            key: key_change(outcome, domain),
        })
    }
}
