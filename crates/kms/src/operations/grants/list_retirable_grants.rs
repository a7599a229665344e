//! ListRetirableGrants: returns the grants with a given retiring principal. The store has no index
//! for the search, so every page scans a range of the grants for the keys of the caller's account.
//! Grants for foreign keys are left out, since their owner alone could put them into the listing.

use conclave_policy::without_role_path;
use conclave_store::Kind;

use super::page::{SCANNED_GRANTS_MAX, build_grant_page};
use super::principal::resolve_principal;
use crate::engine::reads::grant_record_id;
use crate::model::records::GrantRecord;
use crate::operations::prelude::*;
use crate::params::PrincipalRef;

#[derive(Debug)]
pub(crate) struct ListRetirableGrants {
    limit: PageLimit,
    after: Option<GrantId>,
    retiring: PrincipalRef,
}

impl ListRetirableGrants {
    pub(crate) fn parse(request: v1::ListRetirableGrantsRequest) -> Result<Self, Refusal> {
        if !request.retiring_service_principal.is_empty() {
            return Err(Refusal::unsupported("A service principal"));
        }
        Ok(Self {
            limit: PageLimit::parse(request.limit, 50, 100)?,
            after: GrantId::parse_marker(&request.marker)?,
            retiring: PrincipalRef::parse_in_grant(
                "retiringPrincipal",
                &request.retiring_principal,
            )?,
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
        let retiring = resolve_principal(txn, &self.retiring, txn.account())?;
        let after = self.after.map(grant_record_id);
        let (records, _) = txn.reads.unguarded_page_in_account(
            Kind::Grant,
            after.as_ref(),
            SCANNED_GRANTS_MAX + 1,
        )?;
        let retiring = Some(without_role_path(&retiring));
        let is_wanted =
            |grant: &GrantRecord| grant.retiring.as_deref().map(without_role_path) == retiring;
        let v1::ListGrantsResponse { grants, next_marker, truncated, read_index } =
            build_grant_page(txn, txn.account(), &records, self.limit.get(), is_wanted)?;
        Ok(Response::ListRetirableGrants(v1::ListRetirableGrantsResponse {
            grants,
            next_marker,
            truncated,
            read_index,
        }))
    }
}
