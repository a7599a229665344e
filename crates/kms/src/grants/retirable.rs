//! ListRetirableGrants: those of all keys that somebody may retire. Nothing is sorted by who that is, so
//! grants are looked through a stretch at a time.

use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{GrantId, PageLimit, PrincipalRef};
use crate::grants::page::{SCANNED_GRANTS_MAX, build_grant_page};
use crate::operation::{Operation, ReadOperation};
use crate::records::GrantRecord;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct ListRetirableGrants {
    limit: PageLimit,
    after: Option<GrantId>,
    retiring: PrincipalRef,
}

impl TryFrom<v1::ListRetirableGrantsRequest> for ListRetirableGrants {
    type Error = Refusal;

    fn try_from(request: v1::ListRetirableGrantsRequest) -> Result<Self, Refusal> {
        if !request.retiring_service_principal.is_empty() {
            return Err(Refusal::Unsupported { feature: "A service principal".to_owned() });
        }
        Ok(Self {
            limit: PageLimit::parse(request.limit, 50, 100)?,
            after: GrantId::parse_marker(&request.marker)?,
            retiring: PrincipalRef::parse("retiringPrincipal", &request.retiring_principal)?,
        })
    }
}

impl Operation for ListRetirableGrants {
    fn action(&self) -> Action {
        Action::ListRetirableGrants
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        if let Some(after) = self.after {
            audit.put("Marker", &after.to_string());
        }
        audit.put("RetiringPrincipal", &self.retiring.as_given());
    }
}

impl ReadOperation for ListRetirableGrants {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let retiring = self.retiring.arn(txn.domain)?;
        let records = txn.reads.unguarded_grants(None, self.after, SCANNED_GRANTS_MAX + 1);
        let is_wanted = |grant: &GrantRecord| grant.retiring.as_ref() == Some(&retiring);
        let v1::ListGrantsResponse { grants, next_marker, truncated, read_index } =
            build_grant_page(txn, &records, self.limit.get(), is_wanted)?;
        Ok(v1::ListRetirableGrantsResponse { grants, next_marker, truncated, read_index }.into())
    }
}
