//! RequestRole and EndRole: a role for a limited time, for emergencies (break-glass).
//!
//! The domain's settings deny RequestRole without approvals. If no approver can be reached, k
//! operators sign instead. The audit entry of each request names the caller's temporary roles.

use conclave_audit::parameters::OPERATORS;
use conclave_audit::parameters::ROLES;
use conclave_proto::record;

use crate::engine::request::{Request, RequestKind};
use crate::model::access::{BuiltInRole, built_in_role};
use crate::model::principal::{PrincipalName, check_name};
use crate::model::refusal::bounds::{check_len, check_number};
use crate::operations::access::principals::common::find_principal;
use crate::operations::prelude::*;

const DURATION_SECONDS_MAX: u32 = 12 * 3600;
/// How far the clock of an operator may be ahead of the cluster time.
const CLOCK_SKEW_SECONDS: u32 = 300;
const REASON_BYTES_MAX: usize = 256;
/// The limit on a principal's active temporary roles.
const TEMPORARY_ROLES_MAX: usize = 4;
/// The limit including ended roles from operators, which stay in the record until they expire.
const REMEMBERED_ROLES_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct RequestRole {
    role: String,
    duration_seconds: u32,
    reason: String,
}

impl RequestRole {
    pub(crate) fn parse(request: v1::RequestRoleRequest) -> Result<Self, Refusal> {
        let v1::RequestRoleRequest { role, duration_seconds, reason } = request;
        check_role_and_reason(&role, &reason)?;
        let seconds = duration_seconds.try_into().unwrap_or(i32::MAX);
        check_number("durationSeconds", seconds, 1, DURATION_SECONDS_MAX)?;
        Ok(Self { role, duration_seconds, reason })
    }
}

impl Operation for RequestRole {
    fn action(&self) -> Action {
        Action::RequestRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_role(audit, &self.role, &self.reason);
        audit.put("DurationSeconds", &self.duration_seconds.to_string());
    }

    /// Leaves out the limit on temporary roles, because a role may end while the approvers decide.
    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        if self.role == BuiltInRole::Operator.name() {
            txn.own_principal()?.require_one_holder("an operator")?;
        }
        require_role(txn, &self.role)
    }
}

impl WriteOperation for RequestRole {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.check_before_approval(txn)?;
        let (role, reason, until_ms) =
            (self.role.clone(), self.reason.clone(), self.until_ms(txn.now_ms));
        give_role(txn, record::TemporaryRole { role, reason, until_ms, ..Default::default() })?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RequestRole(v1::RequestRoleResponse { until_ms: self.until_ms(outcome.now_ms) })
    }
}

impl RequestRole {
    fn until_ms(&self, now_ms: u64) -> u64 {
        now_ms + u64::from(self.duration_seconds) * 1000
    }
}

/// Gives the caller a temporary role. The role replaces an earlier temporary role of the same name.
fn give_role(txn: &mut TxnBuilder<'_>, given: record::TemporaryRole) -> Result<(), Abort> {
    require_role(txn, &given.role)?;
    txn.add_parameter("Until", given.until_ms.to_string());
    let mut stored = txn.own_principal()?.to_stored();
    let held = &mut stored.temporary_roles;
    held.retain(|it| txn.now_ms < it.until_ms);
    for earlier in held.iter_mut().filter(|it| it.role == given.role) {
        // The operators have signed the end time. A retry succeeds, but cannot revive an ended role.
        if given.by_operators && earlier.by_operators && earlier.until_ms == given.until_ms {
            return if earlier.ended { Err(Refusal::StaleRoleSignatures.into()) } else { Ok(()) };
        }
        earlier.ended = true;
    }
    held.retain(|it| it.by_operators || !it.ended);
    let active = held.iter().filter(|it| !it.ended).count();
    for (count, max) in [(active, TEMPORARY_ROLES_MAX), (held.len(), REMEMBERED_ROLES_MAX)] {
        if count >= max {
            return Err(Refusal::TemporaryRoleLimit { max }.into());
        }
    }
    held.push(given);
    txn.put_principal(&stored);
    Ok(())
}

fn require_role(txn: &mut TxnBuilder<'_>, name: &str) -> Result<(), Abort> {
    txn.reads.role(name)?.ok_or_else(|| Refusal::UnknownRole { name: name.to_owned() })?;
    Ok(())
}

fn check_role_and_reason(role: &str, reason: &str) -> Result<(), Invalid> {
    check_name("role", role)?;
    check_len("reason", reason.len(), 1, REASON_BYTES_MAX, "")
}

fn describe_role(audit: &mut AuditFields<'_>, role: &str, reason: &str) {
    audit.add_role(role);
    audit.put(ROLES, role);
    audit.put("Reason", reason);
}

impl Request {
    /// The request that gives the caller a temporary role until `until_ms`, without approvers.
    ///
    /// The request bypasses all policies. So first verify that k operators have signed the caller's
    /// name, the role and `until_ms`. `operators` has their numbers, for the audit entry.
    ///
    /// # Errors
    /// [`Refusal`] if the role is not built in, or the reason is invalid.
    pub fn role_from_operators(
        role: String,
        reason: String,
        until_ms: u64,
        operators: String,
    ) -> Result<Self, Refusal> {
        check_role_and_reason(&role, &reason)?;
        // The operators sign only the name, and the receiver could rewrite a stored role afterwards.
        built_in_role(&role).ok_or(Invalid::RoleFromOperators)?;
        let given =
            record::TemporaryRole { role, until_ms, reason, by_operators: true, ended: false };
        Ok(Self::internal(RequestKind::Approved(Box::new(RoleFromOperators { given, operators }))))
    }
}

/// See [`Request::role_from_operators`].
#[derive(Debug)]
struct RoleFromOperators {
    given: record::TemporaryRole,
    operators: String,
}

impl Operation for RoleFromOperators {
    fn action(&self) -> Action {
        Action::RequestRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_role(audit, &self.given.role, &self.given.reason);
        audit.put(OPERATORS, &self.operators);
    }
}

impl ReadOperation for RoleFromOperators {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let seconds = self.given.until_ms.saturating_sub(txn.now_ms).div_ceil(1000);
        if !(1..=u64::from(DURATION_SECONDS_MAX + CLOCK_SKEW_SECONDS)).contains(&seconds) {
            return Err(Refusal::StaleRoleSignatures.into());
        }
        give_role(txn, self.given.clone())?;
        Ok(Response::Done)
    }
}

#[derive(Debug)]
pub(crate) struct EndRole {
    /// `None` for the caller.
    principal: Option<PrincipalName>,
    role: String,
}

impl EndRole {
    pub(crate) fn parse(request: v1::EndRoleRequest) -> Result<Self, Refusal> {
        check_name("role", &request.role)?;
        let principal = match request.principal.as_str() {
            "" => None,
            name => Some(PrincipalName::parse(name)?),
        };
        Ok(Self { principal, role: request.role })
    }
}

impl Operation for EndRole {
    fn action(&self) -> Action {
        Action::EndRole
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        match &self.principal {
            Some(name) => audit.add_principal(name.as_str()),
            None => audit.require(Target::Caller),
        }
        audit.put("Role", &self.role);
    }
}

impl WriteOperation for EndRole {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name =
            self.principal.as_ref().map_or(txn.caller.principal.as_str(), PrincipalName::as_str);
        let principal = find_principal(txn, name)?;
        if principal.temporary_roles(txn.now_ms).all(|held| held.role != self.role) {
            let (principal, role) = (name.to_owned(), self.role.clone());
            return Err(Refusal::UnknownTemporaryRole { principal, role }.into());
        }
        let mut stored = principal.to_stored();
        for held in &mut stored.temporary_roles {
            held.ended |= held.role == self.role;
        }
        txn.put_principal(&stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::EndRole(v1::EndRoleResponse {})
    }
}
