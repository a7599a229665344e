//! RevokeGrant: a grant ends by those who administer its key.

use conclave_proto::v1;

use crate::action::Action;
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::fields::GrantId;
use crate::grants::retire::find_grant;
use crate::key_ref::{DomainInfo, KeyRef};
use crate::operation::{Operation, WriteOperation};
use crate::reads::grant_record_id;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct RevokeGrant {
    key: KeyRef,
    grant: GrantId,
    dry_run: bool,
}

impl TryFrom<v1::RevokeGrantRequest> for RevokeGrant {
    type Error = Refusal;

    fn try_from(request: v1::RevokeGrantRequest) -> Result<Self, Refusal> {
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            grant: GrantId::parse(&request.grant_id)?,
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
        v1::RevokeGrantResponse {}.into()
    }
}
