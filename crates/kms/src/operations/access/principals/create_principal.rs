//! CreatePrincipal: gives roles to a new principal, the name in a client certificate.

use conclave_audit::parameters::ROLES;
use conclave_proto::record;

use super::common::{check_roles_exist, parse_principal_tags};
use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::stored_tags;
use crate::operations::prelude::*;
use crate::operations::unused_certificate::UnusedCertificate;
use crate::params::Tags;

#[derive(Debug)]
pub(crate) struct CreatePrincipal {
    name: PrincipalName,
    roles: Roles,
    tags: Tags,
    certificate: Option<UnusedCertificate>,
}

impl CreatePrincipal {
    pub(crate) fn parse(request: v1::CreatePrincipalRequest) -> Result<Self, Refusal> {
        let name = PrincipalName::parse(&request.name)?;
        let certificate = match request.certificate_pem.as_str() {
            "" => None,
            pem => Some(UnusedCertificate::parse(pem, std::slice::from_ref(&name))?),
        };
        Ok(Self {
            name,
            roles: Roles::parse(&request.roles)?,
            tags: parse_principal_tags(request.tags)?,
            certificate,
        })
    }
}

impl Operation for CreatePrincipal {
    fn action(&self) -> Action {
        Action::CreatePrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
        audit.put_all("Tag.", self.tags.pairs());
        if !self.tags.pairs().is_empty() {
            audit.require_action(
                Action::SetPrincipalTags.policy_name(),
                Target::Principal(self.name.as_str().to_owned()),
            );
        }
        audit.put(ROLES, &self.roles.names().join(","));
        if let Some(certificate) = &self.certificate {
            audit.put("UnusedSerial", certificate.serial());
        }
    }
}

impl WriteOperation for CreatePrincipal {
    /// Operators cannot give themselves roles with this operation: the caller's own principal
    /// already exists, so the request is refused.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        txn.require_own_name(name)?;
        if txn.reads.principal(name)?.is_some() {
            let role_options = self.roles.to_cli_options();
            return Err(Refusal::PrincipalExists { name: name.to_owned(), role_options }.into());
        }
        if txn.reads.guard(txn.reads.principal_record_id(name)).is_some() {
            return Err(Refusal::NameTaken { name: name.to_owned() }.into());
        }
        check_roles_exist(txn, &self.roles)?;
        txn.require_room_for_principal()?;
        let stored = record::Principal {
            name: name.to_owned(),
            roles: self.roles.names().to_vec(),
            tags: stored_tags(self.tags.pairs()),
            created_ms: txn.now_ms,
            ..Default::default()
        };
        txn.put_new_principal(txn.account(), stored)?;
        if let Some(certificate) = &self.certificate {
            let account = txn.account();
            certificate.record(txn, account)?;
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let principal = v1::PrincipalInfo {
            name: self.name.as_str().to_owned(),
            roles: self.roles.names().to_vec(),
            created_ms: outcome.now_ms,
            tags: self.tags.pairs().iter().cloned().collect(),
            ..Default::default()
        };
        Response::CreatePrincipal(v1::CreatePrincipalResponse { principal: Some(principal) })
    }
}
