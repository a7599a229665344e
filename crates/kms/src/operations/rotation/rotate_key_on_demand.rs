//! RotateKeyOnDemand: gives a key a new current version.

use crate::operations::keys::{apply_transition, key_change};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct RotateKeyOnDemand {
    key: KeyRef,
}

impl RotateKeyOnDemand {
    pub(crate) fn parse(request: v1::RotateKeyOnDemandRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for RotateKeyOnDemand {
    fn action(&self) -> Action {
        Action::RotateKeyOnDemand
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl WriteOperation for RotateKeyOnDemand {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        apply_transition(txn, &self.key, Transition::Rotate)
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let Some(key) = outcome.key else { return Response::Done };
        Response::RotateKeyOnDemand(v1::RotateKeyOnDemandResponse {
            key_id: domain.key_arn(key.id),
            key: key_change(outcome, domain),
        })
    }
}
