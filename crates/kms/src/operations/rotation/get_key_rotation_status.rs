//! GetKeyRotationStatus: returns the period and the next date of automatic rotation. Keys that
//! cannot rotate report `false`, because Terraform asks for the status of every key.

use crate::model::records::Rotation;
use crate::model::spec::VERSIONS_MAX;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetKeyRotationStatus {
    key: KeyRef,
}

impl GetKeyRotationStatus {
    pub(crate) fn parse(request: v1::GetKeyRotationStatusRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for GetKeyRotationStatus {
    fn action(&self) -> Action {
        Action::GetKeyRotationStatus
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyRotationStatus {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        Ok(Response::GetKeyRotationStatus(describe_rotation(txn, &key)))
    }
}

pub(crate) fn describe_rotation(
    txn: &TxnBuilder<'_>,
    key: &KeyRecord,
) -> v1::GetKeyRotationStatusResponse {
    // As in AWS KMS, rotation appears disabled while the key is pending deletion, and returns
    // after a cancellation.
    let rotation = key.rotation.filter(|_| !key.state.is_scheduled_for_deletion());
    // Only the rotation of a replicated key takes time.
    let started = key.pending.as_ref().filter(|it| it.rotation == Some(Rotation::OnDemand));
    let can_add_version = key.versions() < VERSIONS_MAX;
    v1::GetKeyRotationStatusResponse {
        key_rotation_enabled: rotation.is_some(),
        key_id: txn.key_arn(key),
        rotation_period_in_days: rotation.map(|it| it.period_days.try_into().unwrap_or(i32::MAX)),
        next_rotation_date_ms: rotation
            .filter(|_| can_add_version)
            .map(|rotation| rotation.next_ms),
        on_demand_rotation_start_date_ms: started.map(|pending| pending.created_ms),
    }
}
