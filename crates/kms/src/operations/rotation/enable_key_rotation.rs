//! EnableKeyRotation: turns automatic rotation on, or changes the period.

use super::common::set_rotation_period;
use crate::model::period::RotationPeriod;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct EnableKeyRotation {
    key: KeyRef,
    period: RotationPeriod,
}

impl EnableKeyRotation {
    pub(crate) fn parse(request: v1::EnableKeyRotationRequest) -> Result<Self, Refusal> {
        let period = RotationPeriod::parse(request.rotation_period_in_days)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, period })
    }
}

impl Operation for EnableKeyRotation {
    fn action(&self) -> Action {
        Action::EnableKeyRotation
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("RotationPeriodInDays", &self.period.days().to_string());
    }
}

impl WriteOperation for EnableKeyRotation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        set_rotation_period(txn, &self.key, Some(self.period))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::EnableKeyRotation(v1::EnableKeyRotationResponse {})
    }
}
