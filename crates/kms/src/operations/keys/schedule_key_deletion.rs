//! ScheduleKeyDeletion: makes a key unusable, and schedules the destruction for the end of a
//! waiting period.

use super::transition::{apply_transition, key_change};
use crate::model::period::Days;
use crate::operations::prelude::*;
use crate::operations::services::check_no_service;

#[derive(Debug)]
pub(crate) struct ScheduleKeyDeletion {
    key: KeyRef,
    days: Days,
}

impl ScheduleKeyDeletion {
    pub(crate) fn parse(request: v1::ScheduleKeyDeletionRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        Ok(Self { key, days: Days::parse(request.pending_window_in_days)? })
    }
}

impl Operation for ScheduleKeyDeletion {
    fn action(&self) -> Action {
        Action::ScheduleKeyDeletion
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("PendingWindowInDays", &self.days.get().to_string());
    }
}

impl WriteOperation for ScheduleKeyDeletion {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let outcome = apply_transition(txn, &self.key, Transition::ScheduleDeletion(self.days))?;
        if let Some(key) = outcome.key {
            check_no_service(txn, key.id)?;
            txn.annotations.add_result("KeyState", key.state.name().to_owned());
            if let KeyState::PendingDeletion { deletion_ms } = key.state {
                txn.annotations.add_result("DeletionDate", deletion_ms.to_string());
            }
        }
        Ok(outcome)
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let Some(key) = outcome.key else { return Response::Done };
        Response::ScheduleKeyDeletion(v1::ScheduleKeyDeletionResponse {
            key_id: domain.key_arn(key.id),
            deletion_date_ms: key.state.deletion_ms(),
            key_state: key.state.name().to_owned(),
            pending_window_in_days: i32::try_from(self.days.get()).unwrap_or_default(),
            key: key_change(outcome, domain),
        })
    }
}
