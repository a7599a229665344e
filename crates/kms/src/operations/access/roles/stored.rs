//! CreateRole, UpdateRole, DeleteRole and ListRoles.

use std::sync::Arc;

use conclave_proto::record;
use conclave_proto::seal::SignedApproval;
use conclave_store::{Kind, RecordId};

use crate::engine::request::Delegation;
use crate::model::access::{BuiltInRole, Role, built_in_role};
use crate::model::principal::check_name;
use crate::model::refusal::bounds::check_len;
use crate::operations::identity::{
    add_trusts_to, approve_policies, delegate_policies, limit_approvals,
};
use crate::operations::level::check_policy_level;
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

#[derive(Debug)]
pub(crate) struct CreateRole {
    role: Role,
}

impl CreateRole {
    pub(crate) fn parse(request: v1::CreateRoleRequest) -> Result<Self, Refusal> {
        let v1::CreateRoleRequest { name, description, policies } = request;
        Ok(Self {
            role: Role::parse(v1::RoleInfo { name, description, policies, ..Default::default() })?,
        })
    }
}

impl Operation for CreateRole {
    fn action(&self) -> Action {
        Action::CreateRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_role(audit, self.role.info());
    }
}

impl WriteOperation for CreateRole {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.role.info().name.clone();
        // An approver could take `Auditor` for the built-in role.
        if built_in_role(&name.to_ascii_lowercase()).is_some() || txn.reads.role(&name)?.is_some() {
            return Err(Refusal::RoleExists { name }.into());
        }
        let record = txn.reads.role_record_id(&name);
        if txn.reads.guard(record).is_some() {
            return Err(Refusal::NameTaken { name }.into());
        }
        check_role_level(txn, &self.role)?;
        txn.require_room_for_role()?;
        txn.put_role(self.role.to_stored());
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::CreateRole(v1::CreateRoleResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct UpdateRole {
    /// The name, the new description and the policies to attach.
    change: Role,
    has_description: bool,
    detach: Vec<String>,
    approvals: Vec<SignedApproval>,
}

impl UpdateRole {
    pub(crate) fn parse(request: v1::UpdateRoleRequest) -> Result<Self, Refusal> {
        let v1::UpdateRoleRequest { name, description, attach: policies, detach, approvals } =
            request;
        check_len("detach", detach.len(), 0, 10, "")?;
        detach.iter().try_for_each(|name| check_name("policy", name))?;
        let (has_description, description) =
            (description.is_some(), description.unwrap_or_default());
        let change =
            Role::parse(v1::RoleInfo { name, description, policies, ..Default::default() })?;
        Ok(Self { change, has_description, detach, approvals: limit_approvals(approvals)? })
    }

    fn apply_to(&self, old: &Role) -> Result<v1::RoleInfo, Refusal> {
        let change = self.change.info();
        let mut info = old.info().clone();
        for name in &self.detach {
            let unknown =
                || Refusal::UnknownRolePolicy { role: change.name.clone(), name: name.clone() };
            info.policies.remove(name).ok_or_else(unknown)?;
        }
        info.policies.extend(change.policies.clone());
        if self.has_description {
            info.description.clone_from(&change.description);
        }
        Ok(info)
    }
}

impl Operation for UpdateRole {
    fn action(&self) -> Action {
        Action::UpdateRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_role(audit, self.change.info());
        audit.put_non_empty("Detach", &self.detach.join(","));
    }

    fn delegation(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<Delegation>, DecideError> {
        if !self.approvals.is_empty() || !txn.reads.has(Feature::TrustTerms)? {
            return Ok(None);
        }
        let Some(old) = txn.reads.role(&self.change.info().name)? else { return Ok(None) };
        match self.apply_to(&old) {
            Ok(new) if new.policies != old.info().policies => delegate_policies(txn, &new),
            // `perform` reports the refusal, once the caller is authorized.
            Ok(_) | Err(_) => Ok(None),
        }
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        let old = find_changeable_role(txn, &self.change.info().name)?;
        Role::parse(self.apply_to(&old)?)?;
        check_role_level(txn, &self.change)
    }
}

impl WriteOperation for UpdateRole {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let change = self.change.info();
        let old = find_changeable_role(txn, &change.name)?;
        let info = self.apply_to(&old)?;
        for (name, text) in &old.info().policies {
            if self.detach.contains(name) || change.policies.contains_key(name) {
                txn.annotations.add_replaced_policy(Some(name), text);
            }
        }
        check_role_level(txn, &self.change)?;
        if info.policies != old.info().policies {
            approve_policies(txn, &info, &self.approvals)?;
        }
        txn.put_role(Role::parse(info)?.to_stored());
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdateRole(v1::UpdateRoleResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct DeleteRole {
    name: String,
}

impl DeleteRole {
    pub(crate) fn parse(request: v1::DeleteRoleRequest) -> Result<Self, Refusal> {
        check_name("role", &request.name)?;
        Ok(Self { name: request.name })
    }
}

impl Operation for DeleteRole {
    fn action(&self) -> Action {
        Action::DeleteRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_role(&self.name);
    }
}

impl WriteOperation for DeleteRole {
    /// The name stays taken, because principals, key policies and grants may still contain the name.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let role = find_changeable_role(txn, &self.name)?;
        for (name, text) in &role.info().policies {
            txn.annotations.add_replaced_policy(Some(name), text);
        }
        let deleted = record::Role { name: self.name.clone(), deleted: true, ..Default::default() };
        txn.put_role(deleted);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeleteRole(v1::DeleteRoleResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ListRoles {
    limit: PageLimit,
    after: Option<RecordId>,
}

impl ListRoles {
    pub(crate) fn parse(request: v1::ListRolesRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::Role, &request.marker)?;
        Ok(Self { limit: PageLimit::parse(request.limit, 20, 20)?, after })
    }
}

impl Operation for ListRoles {
    fn action(&self) -> Action {
        Action::ListRoles
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for ListRoles {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut roles = Vec::new();
        if self.after.is_none() {
            let built_in =
                BuiltInRole::ALL.into_iter().filter_map(|role| built_in_role(role.name()));
            roles.extend(built_in.map(|role| role.info().clone()));
        }
        let (page, truncated) = txn.reads.unguarded_page_in_account(
            Kind::Role,
            self.after.as_ref(),
            self.limit.get(),
        )?;
        for record in &page {
            roles.extend(txn.reads.unguarded_role(*record)?.map(|role| role.info().clone()));
        }
        add_trusts_to(txn, &mut roles)?;
        let next_marker = page.last().filter(|_| truncated).map(record_marker);
        Ok(Response::ListRoles(v1::ListRolesResponse { roles, next_marker, truncated }))
    }
}

fn describe_role(audit: &mut AuditFields<'_>, role: &v1::RoleInfo) {
    audit.add_role(&role.name);
    audit.put_non_empty("Description", &role.description);
    for (name, text) in &role.policies {
        audit.put_document(&format!("PolicySha256.{name}"), text);
    }
}

/// Refuses a role of the caller, because nobody may extend their own rights.
fn find_changeable_role(txn: &mut TxnBuilder<'_>, name: &str) -> Result<Arc<Role>, Abort> {
    let name = name.to_owned();
    match txn.reads.role(&name)? {
        None => Err(Refusal::UnknownRole { name }.into()),
        Some(role) if role.info().built_in => Err(Refusal::BuiltInRole { name }.into()),
        Some(_) if txn.entry.roles.contains(&name) => {
            let principal = txn.caller.principal.clone();
            Err(Refusal::OwnRights { principal, what: "a role that it holds" }.into())
        }
        Some(role) => Ok(role),
    }
}

fn check_role_level(txn: &mut TxnBuilder<'_>, role: &Role) -> Result<(), Abort> {
    role.identity_policies().try_for_each(|owner| check_policy_level(txn, owner.policy))
}
