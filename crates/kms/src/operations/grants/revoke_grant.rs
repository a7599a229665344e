//! RevokeGrant: deletes a grant, for a key administrator.

use super::retire_grant::find_grant;
use crate::engine::reads::grant_record_id;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct RevokeGrant {
    key: KeyRef,
    grant: GrantRef,
    dry_run: bool,
}

impl RevokeGrant {
    pub(crate) fn parse(request: v1::RevokeGrantRequest) -> Result<Self, Refusal> {
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            grant: GrantRef::parse(&request.grant_id)?,
            dry_run: request.dry_run,
        })
    }
}

impl Operation for RevokeGrant {
    fn action(&self) -> Action {
        Action::RevokeGrant
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("GrantId", &self.grant.to_string());
        audit.put_dry_run(self.dry_run);
    }
}

impl WriteOperation for RevokeGrant {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let grant = find_grant(txn, &self.key, self.grant)?;
        txn.check_dry_run(self.dry_run)?;
        txn.delete(grant_record_id(grant.id));
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RevokeGrant(v1::RevokeGrantResponse {})
    }
}
