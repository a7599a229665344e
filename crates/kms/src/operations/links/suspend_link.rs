//! SuspendLink: stops all key material on a link. One operator is enough, since nothing is lost.

use conclave_proto::record;

use super::common::{describe_link, find_link, put_link};
use crate::model::replication::{LinkState, parse_domain_name};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct SuspendLink {
    name: String,
}

impl SuspendLink {
    pub(crate) fn parse(request: v1::SuspendLinkRequest) -> Result<Self, Refusal> {
        Ok(Self { name: parse_domain_name(request.name)? })
    }
}

impl Operation for SuspendLink {
    fn action(&self) -> Action {
        Action::SuspendLink
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_link(audit, &self.name);
    }
}

impl WriteOperation for SuspendLink {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let unknown = || LinkRefusal::UnknownLink { name: self.name.clone() };
        let link = find_link(txn, &self.name)?.ok_or_else(unknown)?;
        match link.state {
            LinkState::Removed => link.check_usable(txn.domain)?,
            LinkState::Suspended => {}
            LinkState::Active => {
                let mut stored = link.stored;
                stored.set_state(record::LinkState::Suspended);
                stored.reason = format!("{} has suspended the link", txn.caller.principal);
                stored.changed_ms = stored.changed_ms.max(txn.now_ms);
                put_link(txn, &stored);
            }
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SuspendLink(v1::SuspendLinkResponse {})
    }
}
