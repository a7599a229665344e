//! GetKeyLastUsage: returns the time and operation of a key's last successful use.

use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetKeyLastUsage {
    key: KeyRef,
}

impl GetKeyLastUsage {
    pub(crate) fn parse(request: v1::GetKeyLastUsageRequest) -> Result<Self, Refusal> {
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
        Ok(Response::GetKeyLastUsage(describe_last_usage(txn, &key)?))
    }
}

pub(crate) fn describe_last_usage(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
) -> Result<v1::GetKeyLastUsageResponse, DecideError> {
    // The commit does not check that the last use is unchanged, since a busy key would always
    // fail the check. The server waits for a ReadIndex before this operation instead.
    let last = txn.reads.unguarded_last_use(key.id).map(|last| v1::KeyLastUsage {
        operation: Action::from_use_number(last.operation)
            .map_or("Unknown", Action::name)
            .to_owned(),
        timestamp_ms: last.time.0,
        cloud_trail_event_id: last.audit_index.to_string(),
    });
    Ok(v1::GetKeyLastUsageResponse {
        key_id: txn.key_arn(key),
        key_last_usage: last,
        tracking_start_date_ms: txn
            .reads
            .uses_unknown_until_ms(key.created_ms)?
            .unwrap_or(key.created_ms),
        key_creation_date_ms: key.created_ms,
    })
}
