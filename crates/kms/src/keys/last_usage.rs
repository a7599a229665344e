use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::key_ref::KeyRef;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct GetKeyLastUsage {
    key: KeyRef,
}

impl TryFrom<v1::GetKeyLastUsageRequest> for GetKeyLastUsage {
    type Error = Refusal;

    fn try_from(request: v1::GetKeyLastUsageRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for GetKeyLastUsage {
    fn action(&self) -> Action {
        Action::GetKeyLastUsage
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyLastUsage {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let last = txn.reads.unguarded_last_use(key.id).map(|last| v1::KeyLastUsage {
            operation: Action::from_use_number(last.operation)
                .map_or("Unknown", Action::name)
                .to_owned(),
            timestamp_ms: last.time.0,
            cloud_trail_event_id: last.audit_index.to_string(),
        });
        Ok(v1::GetKeyLastUsageResponse {
            key_id: txn.domain.key_arn(key.id),
            key_last_usage: last,
            // Uses are tracked from the creation of the key.
            tracking_start_date_ms: key.created_ms,
            key_creation_date_ms: key.created_ms,
        }
        .into())
    }
}
