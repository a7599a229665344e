//! Principals and their roles.

use conclave_crypto::Secret;
use conclave_proto::v1;
use conclave_store::{Kind, RecordId};

use crate::action::Action;
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::fields::{PageLimit, PrincipalName, Roles};
use crate::key_ref::{DomainInfo, KeyId};
use crate::operation::{Operation, ReadOperation, WriteOperation};
use crate::records::{PrincipalRecord, encode_principal};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct CreatePrincipal {
    name: PrincipalName,
    roles: Roles,
}

impl TryFrom<v1::CreatePrincipalRequest> for CreatePrincipal {
    type Error = Refusal;

    fn try_from(request: v1::CreatePrincipalRequest) -> Result<Self, Refusal> {
        Ok(Self {
            name: PrincipalName::parse(&request.name)?,
            roles: Roles::parse(&request.roles)?,
        })
    }
}

impl Operation for CreatePrincipal {
    fn action(&self) -> Action {
        Action::CreatePrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(format!("principal/{}", self.name.as_str()));
        audit.put("Roles", &role_names(&self.roles).join(","));
    }
}

impl WriteOperation for CreatePrincipal {
    /// Operators cannot give themselves roles: the caller's own name exists, and is therefore
    /// refused.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if txn.reads.principal(name)?.is_some() {
            return Err(Refusal::PrincipalExists { name: name.to_owned() }.into());
        }
        let record = txn.reads.principal_record_id(name);
        let encoded = encode_principal(&self.name, &self.roles, txn.now_ms);
        txn.put(record, &Secret::from_vec(encoded));
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let principal = v1::PrincipalInfo {
            name: self.name.as_str().to_owned(),
            roles: role_names(&self.roles),
            created_ms: outcome.now_ms,
        };
        v1::CreatePrincipalResponse { principal: Some(principal) }.into()
    }
}

#[derive(Debug)]
pub(crate) struct DeletePrincipal {
    name: PrincipalName,
}

impl TryFrom<v1::DeletePrincipalRequest> for DeletePrincipal {
    type Error = Refusal;

    fn try_from(request: v1::DeletePrincipalRequest) -> Result<Self, Refusal> {
        Ok(Self { name: PrincipalName::parse(&request.name)? })
    }
}

impl Operation for DeletePrincipal {
    fn action(&self) -> Action {
        Action::DeletePrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(format!("principal/{}", self.name.as_str()));
    }
}

impl WriteOperation for DeletePrincipal {
    /// At least one operator always remains: the caller is an operator, cannot delete itself, and
    /// has a guarded record.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if name == txn.caller.principal {
            return Err(Refusal::OwnPrincipal { principal: name.to_owned() }.into());
        }
        if txn.reads.principal(name)?.is_none() {
            return Err(Refusal::UnknownPrincipal { name: name.to_owned() }.into());
        }
        txn.delete(txn.reads.principal_record_id(name));
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::DeletePrincipalResponse {}.into()
    }
}

#[derive(Debug)]
pub(crate) struct ListPrincipals {
    limit: PageLimit,
    after: Option<RecordId>,
}

impl TryFrom<v1::ListPrincipalsRequest> for ListPrincipals {
    type Error = Refusal;

    fn try_from(request: v1::ListPrincipalsRequest) -> Result<Self, Refusal> {
        // The marker is a record id, formatted like a key id.
        let after = match request.marker.as_str() {
            "" => None,
            marker => {
                let id = KeyId::parse(marker).ok_or(Refusal::InvalidMarker)?;
                Some(RecordId::new(Kind::Principal, *id.bytes()))
            }
        };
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
    /// The order is by record id and not alphabetical, because the store does not index names.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let limit = self.limit.get();
        let (page, truncated) =
            txn.reads.unguarded_page(Kind::Principal, self.after.as_ref(), limit);
        let mut principals = Vec::with_capacity(page.len());
        for record in &page {
            let listed = txn.reads.unguarded_principal(*record)?;
            principals.extend(listed.map(|principal| principal_info(&principal)));
        }
        let last = page.last().filter(|_| truncated);
        Ok(v1::ListPrincipalsResponse {
            principals,
            next_marker: last.map(|record| KeyId::new(*record.id()).to_string()),
            truncated,
            read_index: txn.reads.read_index(),
        }
        .into())
    }
}

fn principal_info(principal: &PrincipalRecord) -> v1::PrincipalInfo {
    v1::PrincipalInfo {
        name: principal.name.clone(),
        roles: role_names(&principal.roles),
        created_ms: principal.created_ms,
    }
}

fn role_names(roles: &Roles) -> Vec<String> {
    roles.as_slice().iter().map(|role| role.name().to_owned()).collect()
}
