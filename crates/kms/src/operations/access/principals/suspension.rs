//! SuspendPrincipal and ResumePrincipal. Each ends the approvals and the enrolment tokens that the
//! principal has given so far.

use std::sync::Arc;

use super::common::{find_other_principal, find_principal};
use crate::model::access::BuiltInRole;
use crate::model::principal::PrincipalName;
use crate::model::records::{APPROVALS_MAX, PrincipalRecord};
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

const REASON_BYTES_MAX: usize = 256;
const OWN_SUSPENSION: &str = "its own suspension";

#[derive(Debug)]
pub(crate) struct SuspendPrincipal {
    name: PrincipalName,
    reason: String,
}

impl SuspendPrincipal {
    pub(crate) fn parse(request: v1::SuspendPrincipalRequest) -> Result<Self, Refusal> {
        check_len("reason", request.reason.len(), 0, REASON_BYTES_MAX, " bytes")?;
        Ok(Self { name: PrincipalName::parse(&request.name)?, reason: request.reason })
    }

    /// Spares the share holders' operator, or an attacker could suspend it again before its first request.
    fn find_target(&self, txn: &mut TxnBuilder<'_>) -> Result<Arc<PrincipalRecord>, Abort> {
        let principal = find_other_principal(txn, &self.name, OWN_SUSPENSION)?;
        let now_ms = txn.now_ms;
        let is_appointed =
            |it: &PrincipalRecord| it.has_from_operators(BuiltInRole::Operator, now_ms);
        if is_appointed(&principal)
            && !txn.reads.principal(&txn.caller.principal)?.is_some_and(|it| is_appointed(&it))
        {
            return Err(Refusal::AppointedOperator { name: principal.name.clone() }.into());
        }
        Ok(principal)
    }
}

impl Operation for SuspendPrincipal {
    fn action(&self) -> Action {
        Action::SuspendPrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
        audit.put_non_empty("Reason", &self.reason);
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.find_target(txn).map(drop)
    }
}

impl WriteOperation for SuspendPrincipal {
    /// Also ends the temporary roles, because one from the share holders would override the
    /// suspension.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::SuspendedPrincipals)?;
        let principal = self.find_target(txn)?;
        if !principal.is_stopped(txn.now_ms) {
            let mut stored = principal.to_stored();
            stored.suspension_changes += 1;
            if stored.suspended_ms == 0 {
                stored.suspended_ms = txn.now_ms;
            }
            for held in &mut stored.temporary_roles {
                held.ended = true;
            }
            txn.put_principal(&stored);
            for approval in txn.reads.approvals_of(&principal.name, APPROVALS_MAX) {
                txn.delete(approval);
            }
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SuspendPrincipal(v1::SuspendPrincipalResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ResumePrincipal {
    name: PrincipalName,
}

impl ResumePrincipal {
    pub(crate) fn parse(request: v1::ResumePrincipalRequest) -> Result<Self, Refusal> {
        Ok(Self { name: PrincipalName::parse(&request.name)? })
    }
}

impl Operation for ResumePrincipal {
    fn action(&self) -> Action {
        Action::ResumePrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        find_principal(txn, self.name.as_str()).map(drop)
    }
}

impl WriteOperation for ResumePrincipal {
    /// An operator whom the share holders have appointed may be the only one, and so resumes itself.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::SuspendedPrincipals)?;
        let mut principal = find_principal(txn, self.name.as_str())?;
        if !principal.has_from_operators(BuiltInRole::Operator, txn.now_ms) {
            principal = find_other_principal(txn, &self.name, OWN_SUSPENSION)?;
        }
        if principal.suspended_ms != 0 {
            let mut stored = principal.to_stored();
            stored.suspension_changes += 1;
            stored.suspended_ms = 0;
            txn.put_principal(&stored);
        }
        Ok(WriteOutcome { created_ms: principal.suspended_ms, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::ResumePrincipal(v1::ResumePrincipalResponse { suspended_ms: outcome.created_ms })
    }
}
