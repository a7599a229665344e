//! SetPrincipalMark: gives a principal the mark of a person, or takes it away.
//!
//! Two marked people give the mark, and one operator removes it. The receiver has no mark yet, and so
//! is neither of the two. The share holders need no marked person, so they can repair an account.

use std::sync::Arc;

use conclave_audit::parameters::MARKED;
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval::{APPROVALS_MAX, ApprovalError};

use super::common::find_principal;
use crate::engine::authorize::use_operator_approvals;
use crate::model::access::mark_action;
use crate::model::principal::PrincipalName;
use crate::model::records::PrincipalRecord;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct SetPrincipalMark {
    name: PrincipalName,
    marked: bool,
    approvals: Vec<SignedApproval>,
}

impl SetPrincipalMark {
    pub(crate) fn parse(request: v1::SetPrincipalMarkRequest) -> Result<Self, Refusal> {
        let v1::SetPrincipalMarkRequest { name, marked, approvals } = request;
        check_len("approvals", approvals.len(), 0, if marked { APPROVALS_MAX } else { 0 }, "")?;
        Ok(Self { name: PrincipalName::parse(&name)?, marked, approvals })
    }

    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<Arc<PrincipalRecord>, Abort> {
        txn.require(Feature::MarkedPeople)?;
        let principal = find_principal(txn, self.name.as_str())?;
        if !self.marked || principal.marked {
            return Ok(principal);
        }
        match txn.reads.issuing_ca()?.marks_since_ms {
            0 => Err(MarkRefusal::NotInTerms.into()),
            since_ms if self.approvals.is_empty() && principal.may_have_unbound_token(since_ms) => {
                Err(MarkRefusal::NeedsShares { name: principal.name.clone() }.into())
            }
            _ => Ok(principal),
        }
    }
}

impl Operation for SetPrincipalMark {
    fn action(&self) -> Action {
        Action::SetPrincipalMark
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
        audit.put(MARKED, &self.marked.to_string());
    }

    fn is_never_for_one_person(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(self.marked && self.approvals.is_empty())
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn).map(drop)
    }
}

impl WriteOperation for SetPrincipalMark {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = self.check(txn)?;
        let mut changed_ms = principal.mark_approvals_since_ms();
        if !self.approvals.is_empty() {
            let action = mark_action(&principal.name);
            use_operator_approvals(txn, &mut changed_ms, (&action, &self.approvals), |error| {
                match error {
                    ApprovalError::Outdated { operator } => {
                        MarkRefusal::OutdatedApproval { operator }.into()
                    }
                    source => MarkRefusal::NotApproved { source }.into(),
                }
            })?;
        }
        if !self.marked {
            txn.record_departure(&principal)?;
        }
        let mut stored = principal.to_stored();
        stored.marked = self.marked;
        stored.mark_changed_ms = changed_ms.max(txn.now_ms);
        txn.put_principal(&stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SetPrincipalMark(v1::SetPrincipalMarkResponse {})
    }
}
