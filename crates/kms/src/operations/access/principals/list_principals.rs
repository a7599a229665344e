//! ListPrincipals: returns a page of the account's principals, after a ReadIndex.

use conclave_store::{Kind, RecordId};

use super::common::find_principal;
use crate::engine::authorize::limits::list_limits;
use crate::model::principal::{PrincipalName, check_name};
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

#[derive(Debug)]
pub(crate) struct ListPrincipals {
    limit: PageLimit,
    after: Option<RecordId>,
    limits_of: Option<Holder>,
}

/// Whose uses count against the limits of a role.
#[derive(Debug)]
enum Holder {
    Principal(PrincipalName),
    SessionsOfRole(String),
}

impl Holder {
    fn parse(name: &str) -> Result<Self, Refusal> {
        let Some(role) = name.strip_prefix("role/") else {
            return Ok(Self::Principal(PrincipalName::parse(name)?));
        };
        check_name("role", role)?;
        Ok(Self::SessionsOfRole(role.to_owned()))
    }

    fn list_limits(&self, txn: &mut TxnBuilder<'_>) -> Result<Vec<v1::LimitUse>, Abort> {
        match self {
            Self::SessionsOfRole(name) => {
                let unknown = || Refusal::UnknownRole { name: name.clone() };
                let role = txn.reads.role(name)?.ok_or_else(unknown)?;
                Ok(list_limits(txn, &role, None))
            }
            Self::Principal(name) => {
                let principal = find_principal(txn, name.as_str())?;
                let mut limits = Vec::new();
                for held in principal.role_names(txn.now_ms) {
                    let Some(role) = txn.reads.role(held)? else { continue };
                    limits.extend(list_limits(txn, &role, Some(name.as_str())));
                }
                Ok(limits)
            }
        }
    }
}

impl ListPrincipals {
    pub(crate) fn parse(request: v1::ListPrincipalsRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::Principal, &request.marker)?;
        let named = Some(request.limits_of.as_str()).filter(|name| !name.is_empty());
        let limits_of = named.map(Holder::parse).transpose()?;
        Ok(Self { limit: PageLimit::parse(request.limit, 100, 1000)?, after, limits_of })
    }
}

impl Operation for ListPrincipals {
    fn action(&self) -> Action {
        Action::ListPrincipals
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        match &self.limits_of {
            Some(Holder::Principal(name)) => audit.put("LimitsOf", name.as_str()),
            Some(Holder::SessionsOfRole(role)) => audit.put("LimitsOf", &format!("role/{role}")),
            None => {}
        }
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
        let limits = match &self.limits_of {
            Some(holder) => txn.unguarded(|txn| holder.list_limits(txn))?,
            None => Vec::new(),
        };
        Ok(Response::ListPrincipals(v1::ListPrincipalsResponse {
            limits,
            principals,
            next_marker: page.next.as_ref().map(record_marker),
            truncated: page.next.is_some(),
            read_index: txn.reads.read_index(),
        }))
    }
}
