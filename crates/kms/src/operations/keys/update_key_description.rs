//! UpdateKeyDescription: replaces the description of a key.

use crate::model::key_state::check_metadata_editable;
use crate::operations::prelude::*;
use crate::params::Description;

#[derive(Debug)]
pub(crate) struct UpdateKeyDescription {
    key: KeyRef,
    description: Description,
}

impl UpdateKeyDescription {
    pub(crate) fn parse(request: v1::UpdateKeyDescriptionRequest) -> Result<Self, Refusal> {
        let description = Description::parse(request.description)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, description })
    }
}

impl Operation for UpdateKeyDescription {
    fn action(&self) -> Action {
        Action::UpdateKeyDescription
    }

    /// An empty description is audited too, because the request then removes the old description.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("Description", self.description.as_str());
    }
}

impl WriteOperation for UpdateKeyDescription {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        check_metadata_editable(key.state, &txn.key_arn(&key))?;
        // Skip a write without changes. Encrypting the record anew changes its digest, so every
        // concurrent request that read the key would have to run again.
        if key.description != self.description.as_str() {
            let mut stored = key.to_stored();
            stored.description = self.description.as_str().to_owned();
            txn.put_key(&stored)?;
            txn.mark_if_canary(&key.description);
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdateKeyDescription(v1::UpdateKeyDescriptionResponse {})
    }
}
