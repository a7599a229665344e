//! CreatePrincipal: gives roles to a new principal, the name in a client certificate.

use conclave_crypto::Secret;

use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::encode_principal;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CreatePrincipal {
    name: PrincipalName,
    roles: Roles,
}

impl CreatePrincipal {
    pub(crate) fn parse(request: v1::CreatePrincipalRequest) -> Result<Self, Refusal> {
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
        audit.put("Roles", &self.roles.names().join(","));
    }
}

impl WriteOperation for CreatePrincipal {
    /// Operators cannot give themselves roles with this operation: the caller's own principal
    /// already exists, so the request is refused.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if txn.reads.principal(name)?.is_some() {
            let role_options = self.roles.to_cli_options();
            return Err(Refusal::PrincipalExists { name: name.to_owned(), role_options }.into());
        }
        let record = txn.reads.principal_record_id(name);
        let encoded = encode_principal(&self.name, &self.roles, txn.now_ms);
        txn.put(record, &Secret::from_vec(encoded));
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let principal = v1::PrincipalInfo {
            name: self.name.as_str().to_owned(),
            roles: self.roles.names(),
            created_ms: outcome.now_ms,
            access_keys: Vec::new(),
        };
        Response::CreatePrincipal(v1::CreatePrincipalResponse { principal: Some(principal) })
    }
}
