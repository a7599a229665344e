//! SetPrincipalRoles: replaces the roles of an existing principal. The change is a single
//! transaction, so a role in both the old and the new set is never interrupted. A removed role
//! also ends as a temporary role.

use conclave_audit::parameters::ROLES;
use conclave_proto::record;

use super::common::{check_roles_exist, find_other_principal};
use crate::model::access::BuiltInRole;
use crate::model::principal::{PrincipalName, Roles};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct SetPrincipalRoles {
    name: PrincipalName,
    roles: Roles,
}

impl SetPrincipalRoles {
    pub(crate) fn parse(request: v1::SetPrincipalRolesRequest) -> Result<Self, Refusal> {
        Ok(Self {
            name: PrincipalName::parse(&request.name)?,
            roles: Roles::parse(&request.roles)?,
        })
    }
}

impl Operation for SetPrincipalRoles {
    fn action(&self) -> Action {
        Action::SetPrincipalRoles
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
        audit.put(ROLES, &self.roles.names().join(","));
    }
}

impl WriteOperation for SetPrincipalRoles {
    /// Operators cannot change their own roles. An operator who wants access to keys therefore
    /// needs a second certificate or another operator.
    ///
    /// The rule also ensures that an operator remains: the caller keeps the role. If two operators
    /// demote each other concurrently, the second commit fails, because a commit requires the
    /// caller's record to be unchanged.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = find_other_principal(txn, &self.name, "its own roles")?;
        check_roles_exist(txn, &self.roles)?;
        let operator = BuiltInRole::Operator;
        if operator.is_in(self.roles.names()) && !operator.is_in(&principal.roles) {
            principal.require_one_holder("an operator")?;
        }
        txn.add_parameter("PreviousRoles", principal.roles.join(","));
        let mut stored = principal.to_stored();
        for held in &mut stored.temporary_roles {
            held.ended |=
                principal.roles.contains(&held.role) && !self.roles.names().contains(&held.role);
        }
        let left = stored.temporary_roles.iter().filter(|it| !it.ended && txn.now_ms < it.until_ms);
        let warning = left.count() as u64;
        // Skip a write without changes. Every request reads its caller's record, so a write would
        // force the principal's concurrent requests to run again.
        if principal.roles != self.roles.names() {
            txn.put_principal(&record::Principal {
                roles: self.roles.names().to_vec(),
                rights_version: principal.rights_version + 1,
                ..stored
            });
        }
        let created_ms = principal.created_ms;
        Ok(WriteOutcome {
            created_ms,
            warning,
            is_marked: principal.marked,
            ..WriteOutcome::empty(txn.now_ms)
        })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let principal = v1::PrincipalInfo {
            name: self.name.as_str().to_owned(),
            roles: self.roles.names().to_vec(),
            created_ms: outcome.created_ms,
            marked: outcome.is_marked,
            ..Default::default()
        };
        Response::SetPrincipalRoles(v1::SetPrincipalRolesResponse {
            principal: Some(principal),
            temporary_roles_left: outcome.warning as u32,
        })
    }
}
