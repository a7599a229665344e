//! ListGrants: returns a page of a key's grants in order of id, after a ReadIndex.

use conclave_policy::without_role_path;

use super::page::{SCANNED_GRANTS_MAX, build_grant_page};
use super::principal::resolve_principal;
use crate::engine::reads::grant_record_id;
use crate::model::records::GrantRecord;
use crate::operations::prelude::*;
use crate::params::PrincipalRef;

#[derive(Debug)]
pub(crate) struct ListGrants {
    key: KeyRef,
    limit: PageLimit,
    after: Option<GrantId>,
    id: Option<GrantRef>,
    grantee: Option<PrincipalRef>,
}

impl ListGrants {
    pub(crate) fn parse(request: v1::ListGrantsRequest) -> Result<Self, Refusal> {
        if !request.grantee_service_principal.is_empty() {
            return Err(Refusal::unsupported("A service principal"));
        }
        let id = match request.grant_id.as_str() {
            "" => None,
            id => Some(GrantRef::parse(id)?),
        };
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            limit: PageLimit::parse(request.limit, 50, 100)?,
            after: GrantId::parse_marker(&request.marker)?,
            id,
            grantee: PrincipalRef::parse_optional("granteePrincipal", &request.grantee_principal)?,
        })
    }
}

impl Operation for ListGrants {
    fn action(&self) -> Action {
        Action::ListGrants
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("Limit", &self.limit.get().to_string());
        if let Some(after) = self.after {
            audit.put("Marker", &after.to_string());
        }
        if let Some(id) = self.id {
            audit.put("GrantId", &id.to_string());
        }
        if let Some(grantee) = &self.grantee {
            audit.put("GranteePrincipal", &grantee.as_given());
        }
    }
}

impl ReadOperation for ListGrants {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let grantee =
            self.grantee.as_ref().map(|it| resolve_principal(txn, it, key.account)).transpose()?;
        let records = match self.id {
            Some(GrantRef::Own(id)) => {
                vec![grant_record_id(txn.reads.resolve_grant_id(key.id, id)?)]
            }
            Some(GrantRef::Foreign(_)) => Vec::new(),
            None => txn.reads.unguarded_grants(key.id, self.after, SCANNED_GRANTS_MAX + 1),
        };
        let is_wanted = |grant: &GrantRecord| {
            let grantee_matches = grantee.as_ref().is_none_or(|grantee| {
                without_role_path(grantee) == without_role_path(&grant.grantee)
            });
            grant.key == key.id && grantee_matches
        };
        let page = build_grant_page(txn, key.account, &records, self.limit.get(), is_wanted)?;
        Ok(Response::ListGrants(page))
    }
}
