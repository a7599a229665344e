//! AddLink: makes our side of a link active. Keys pass once the other side has greeted as active.

use conclave_pki::domain::DomainId;
use conclave_proto::record;
use conclave_proto::seal::{self, SignedApproval};
use conclave_seal::approval;

use super::common::{describe_link, find_link, put_link, use_approvals};
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::replication::{parse_domain_name, parse_endpoints, parse_link_regions};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct AddLink {
    name: String,
    id: DomainId,
    regions: Vec<String>,
    endpoints: Vec<String>,
    approvals: Vec<SignedApproval>,
}

impl AddLink {
    pub(crate) fn parse(request: v1::AddLinkRequest) -> Result<Self, Refusal> {
        check_len("approvals", request.approvals.len(), 0, approval::APPROVALS_MAX, "")?;
        let malformed = |_| LinkRefusal::DomainId { given: truncated(&request.domain_id) };
        Ok(Self {
            id: request.domain_id.parse().map_err(malformed)?,
            name: parse_domain_name(request.name)?,
            regions: parse_link_regions(&request.regions)?,
            endpoints: parse_endpoints(&request.endpoints)?,
            approvals: request.approvals,
        })
    }
}

impl Operation for AddLink {
    fn action(&self) -> Action {
        Action::AddLink
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_link(audit, &self.name);
        audit.put("DomainId", &self.id.to_string());
        audit.put("Regions", &self.regions.join(","));
        audit.put("Endpoints", &self.endpoints.join(","));
    }
}

impl WriteOperation for AddLink {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let old = find_link(txn, &self.name)?.map(|link| link.stored).unwrap_or_default();
        if self.id == txn.keyring.domain() {
            return Err(LinkRefusal::OwnDomain.into());
        }
        if txn.reads.allowed_regions()?.is_empty() {
            return Err(LinkRefusal::NoPlacement.into());
        }
        // An attacker with the replaced identity key could greet before the real domain does.
        if old.id_replaced && old.approved_id == self.id.0 {
            return Err(LinkRefusal::IdReplaced { name: self.name.clone() }.into());
        }
        // Without `peer`, the stored recovery time starts anew, and the next greeting starts a pass.
        let mut link = record::Link {
            name: self.name.clone(),
            approved_id: self.id.0.to_vec(),
            regions: self.regions.clone(),
            endpoints: self.endpoints.clone(),
            state: record::LinkState::Active as i32,
            changed_ms: old.changed_ms,
            theft_ms: txn.reads.theft_ms()?,
            ..Default::default()
        };
        let action = approval::Action::AddLink(seal::AddLink {
            name: link.name.clone(),
            domain_id: link.approved_id.clone(),
            regions: link.regions.clone(),
        });
        use_approvals(txn, &mut link, &action, &self.approvals)?;
        put_link(txn, &link);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::AddLink(v1::AddLinkResponse {})
    }
}
