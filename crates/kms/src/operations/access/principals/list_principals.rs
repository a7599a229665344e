//! ListPrincipals: returns a page of the account's principals, after a ReadIndex.

use conclave_store::{Kind, RecordId};

use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

#[derive(Debug)]
pub(crate) struct ListPrincipals {
    limit: PageLimit,
    after: Option<RecordId>,
}

impl ListPrincipals {
    pub(crate) fn parse(request: v1::ListPrincipalsRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::Principal, &request.marker)?;
        Ok(Self { limit: PageLimit::parse(request.limit, 100, 1000)?, after })
    }
}

impl Operation for ListPrincipals {
    fn action(&self) -> Action {
        Action::ListPrincipals
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for ListPrincipals {
    /// The order is by record id and not alphabetical: the store knows only the id, which is a MAC
    /// of the name.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let limit = self.limit.get();
        let page = txn.reads.unguarded_page_of_own(Kind::Principal, self.after.as_ref(), limit);
        let mut principals = Vec::with_capacity(page.records.len());
        for record in &page.records {
            let listed = txn.reads.unguarded_principal(*record)?;
            principals.extend(listed.map(|principal| principal.info(txn.now_ms)));
        }
        Ok(Response::ListPrincipals(v1::ListPrincipalsResponse {
            principals,
            next_marker: page.next.as_ref().map(record_marker),
            truncated: page.next.is_some(),
            read_index: txn.reads.read_index(),
        }))
    }
}
