//! RemoveLink: lets the replicated keys go on without the other domain. The record stays, because
//! residency rules need the regions of the copies there.

use conclave_proto::record;
use conclave_proto::seal::{self, SignedApproval};
use conclave_seal::approval;

use super::common::{describe_link, find_link, put_link, use_approvals};
use crate::model::refusal::bounds::check_len;
use crate::model::replication::parse_domain_name;
use crate::operations::prelude::*;
use crate::operations::replication::start_pass;

#[derive(Debug)]
pub(crate) struct RemoveLink {
    name: String,
    approvals: Vec<SignedApproval>,
}

impl RemoveLink {
    pub(crate) fn parse(request: v1::RemoveLinkRequest) -> Result<Self, Refusal> {
        check_len("approvals", request.approvals.len(), 0, approval::APPROVALS_MAX, "")?;
        Ok(Self { name: parse_domain_name(request.name)?, approvals: request.approvals })
    }
}

impl Operation for RemoveLink {
    fn action(&self) -> Action {
        Action::RemoveLink
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_link(audit, &self.name);
    }
}

impl WriteOperation for RemoveLink {
    /// Also works without a link, since a key can list a copy in a domain that we never linked.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let old = find_link(txn, &self.name)?.map(|link| link.stored).unwrap_or_default();
        let mut link = record::Link { name: self.name.clone(), ..old };
        let action = approval::Action::RemoveLink(seal::RemoveLink { name: self.name.clone() });
        use_approvals(txn, &mut link, &action, &self.approvals)?;
        link.set_state(record::LinkState::Removed);
        put_link(txn, &link);
        // The pass completes the rotations and deletions that have waited for the domain.
        start_pass(txn, &self.name);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RemoveLink(v1::RemoveLinkResponse {})
    }
}
