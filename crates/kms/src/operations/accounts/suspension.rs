//! SuspendAccount and ResumeAccount. A repetition of either changes nothing.

use super::common::{LiveAccount, describe_account, find_account};
use crate::model::account::suspension::{begin_suspension, suspended_since_ms};
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;
use crate::params::AccountName;

const REASON_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct SuspendAccount {
    name: AccountName,
    reason: String,
}

impl SuspendAccount {
    pub(crate) fn parse(request: v1::SuspendAccountRequest) -> Result<Self, Refusal> {
        check_len("reason", request.reason.len(), 0, REASON_BYTES_MAX, " bytes")?;
        Ok(Self { name: AccountName::parse(&request.name)?, reason: request.reason })
    }
}

impl Operation for SuspendAccount {
    fn action(&self) -> Action {
        Action::SuspendAccount
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
        audit.put_non_empty("Reason", &self.reason);
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        find_account(txn, &self.name).map(drop)
    }
}

impl WriteOperation for SuspendAccount {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::Suspensions)?;
        let LiveAccount { account, mut stored } = find_account(txn, &self.name)?;
        txn.add_affected_account(account);
        if suspended_since_ms(&stored).is_none() {
            begin_suspension(&mut stored, txn.now_ms);
            txn.put_account(&stored)?;
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SuspendAccount(v1::SuspendAccountResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ResumeAccount {
    name: AccountName,
}

impl ResumeAccount {
    pub(crate) fn parse(request: v1::ResumeAccountRequest) -> Result<Self, Refusal> {
        Ok(Self { name: AccountName::parse(&request.name)? })
    }
}

impl Operation for ResumeAccount {
    fn action(&self) -> Action {
        Action::ResumeAccount
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        find_account(txn, &self.name).map(drop)
    }
}

impl WriteOperation for ResumeAccount {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::Suspensions)?;
        let LiveAccount { account, mut stored } = find_account(txn, &self.name)?;
        txn.add_affected_account(account);
        if let Some(present) = stored.suspensions.last_mut().filter(|last| last.ended_ms == 0) {
            present.ended_ms = txn.now_ms.max(present.began_ms);
            txn.put_account(&stored)?;
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::ResumeAccount(v1::ResumeAccountResponse {})
    }
}
