//! AddTrust and RemoveTrust, and the part of trusts in the operations on roles.

use std::sync::Arc;

use conclave_proto::record;
use conclave_proto::seal::SignedApproval;

use super::common::{describe_issuer, find_issuer, limit_approvals, random_id, use_approvals};
use super::delegation::delegate_trusts;
use crate::engine::request::Delegation;
use crate::model::access::Role;
use crate::model::identity::issuer::Issuer;
use crate::model::identity::trust::{TRUSTS_MAX, check_texts, check_trust, trust_info};
use crate::model::identity::widening::IdentityChange;
use crate::model::principal::check_name;
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct AddTrust {
    role: String,
    trust: v1::TrustInfo,
    approvals: Vec<SignedApproval>,
}

impl AddTrust {
    pub(crate) fn parse(request: v1::AddTrustRequest) -> Result<Self, Refusal> {
        check_name("role", &request.role)?;
        let trust = request.trust.ok_or(Invalid::Missing { field: "trust" })?;
        check_trust(&trust)?;
        Ok(Self { role: request.role, trust, approvals: limit_approvals(request.approvals)? })
    }

    fn check(
        &self,
        txn: &mut TxnBuilder<'_>,
    ) -> Result<(Arc<Issuer>, Arc<Role>, record::RoleTrusts), Abort> {
        let issuer = find_issuer(txn, &self.trust.issuer)?;
        if self.trust.has_claim_paths {
            txn.require(Feature::NestedClaims)?;
        }
        let role = txn.reads.role(&self.role)?;
        let role = role.ok_or_else(|| Refusal::UnknownRole { name: self.role.clone() })?;
        let stored = txn.reads.live_trusts(&self.role)?;
        if stored
            .trusts
            .iter()
            .any(|old| has_subject(old, &self.trust) && has_claims(old, &self.trust))
        {
            return Err(IdentityRefusal::TrustExists { role: self.role.clone() }.into());
        }
        if stored.trusts.len() >= TRUSTS_MAX {
            return Err(IdentityRefusal::TrustLimit { max: TRUSTS_MAX }.into());
        }
        Ok((issuer, role, stored))
    }
}

impl Operation for AddTrust {
    fn action(&self) -> Action {
        Action::AddTrust
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_trust(audit, &self.role, &self.trust);
        audit.put("DurationSecondsMax", &self.trust.duration_seconds_max.to_string());
        if self.trust.has_claim_paths {
            audit.put("HasClaimPaths", "true");
        }
    }

    fn delegation(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<Delegation>, DecideError> {
        if !self.approvals.is_empty() || !txn.reads.has(Feature::TrustTerms)? {
            return Ok(None);
        }
        let Some(role) = txn.reads.role(&self.role)? else { return Ok(None) };
        delegate_trusts(txn, Action::AddTrust, role.info(), std::slice::from_ref(&self.trust))
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn).map(drop)
    }
}

impl WriteOperation for AddTrust {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let (issuer, role, mut stored) = self.check(txn)?;
        // An approval for an earlier issuer of this name does not count.
        stored.changed_ms = stored.changed_ms.max(issuer.changed_ms);
        let change = IdentityChange::add_trust(issuer.terms.clone(), &self.trust, role.info());
        let change = for_own_account(txn, change);
        use_approvals(txn, &mut stored.changed_ms, &change, &self.approvals)?;
        let trust = self.trust.clone();
        stored.trusts.push(record::Trust {
            id: random_id(txn),
            issuer: trust.issuer,
            registration: issuer.registration,
            subject: trust.subject,
            claims: trust
                .claims
                .into_iter()
                .map(|(key, value)| record::Tag { key, value })
                .collect(),
            duration_seconds_max: trust.duration_seconds_max,
            has_claim_paths: trust.has_claim_paths,
        });
        txn.put_message(txn.reads.trusts_record_id(&self.role), &stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::AddTrust(v1::AddTrustResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct RemoveTrust {
    role: String,
    /// Only the issuer, the subject and the claims, as they are written in the trust.
    trust: v1::TrustInfo,
}

impl RemoveTrust {
    pub(crate) fn parse(request: v1::RemoveTrustRequest) -> Result<Self, Refusal> {
        let v1::RemoveTrustRequest { role, issuer, subject, claims } = request;
        check_name("role", &role)?;
        check_texts(&issuer, &subject, &claims)?;
        Ok(Self { role, trust: v1::TrustInfo { issuer, subject, claims, ..Default::default() } })
    }

    fn removes(&self, old: &record::Trust) -> bool {
        has_subject(old, &self.trust)
            && (self.trust.claims.is_empty() || has_claims(old, &self.trust))
    }
}

impl Operation for RemoveTrust {
    fn action(&self) -> Action {
        Action::RemoveTrust
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_trust(audit, &self.role, &self.trust);
    }
}

impl WriteOperation for RemoveTrust {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::WorkloadIdentity)?;
        let mut stored = txn.reads.live_trusts(&self.role)?;
        if !stored.trusts.iter().any(|old| self.removes(old)) {
            return Err(IdentityRefusal::UnknownTrust { role: self.role.clone() }.into());
        }
        stored.trusts.retain(|old| !self.removes(old));
        stored.changed_ms = stored.changed_ms.max(txn.now_ms);
        txn.put_message(txn.reads.trusts_record_id(&self.role), &stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RemoveTrust(v1::RemoveTrustResponse {})
    }
}

/// Demands approvals for the new policies of a role with trusts. Otherwise an operator who controls
/// a harmless subject could give that subject every right. Even a detached policy may be a Deny.
pub(crate) fn approve_policies(
    txn: &mut TxnBuilder<'_>,
    role: &v1::RoleInfo,
    approvals: &[SignedApproval],
) -> Result<(), Abort> {
    if !txn.reads.has(Feature::WorkloadIdentity)? {
        return Ok(());
    }
    let mut stored = txn.reads.live_trusts(&role.name)?;
    if !stored.trusts.is_empty() {
        let change =
            IdentityChange::UpdateRole { role: role.name.clone(), policies: role.policies.clone() };
        let change = for_own_account(txn, change);
        use_approvals(txn, &mut stored.changed_ms, &change, approvals)?;
        txn.put_message(txn.reads.trusts_record_id(&role.name), &stored);
    }
    Ok(())
}

/// Completes a page of roles.
pub(crate) fn add_trusts_to(
    txn: &mut TxnBuilder<'_>,
    roles: &mut [v1::RoleInfo],
) -> Result<(), Abort> {
    if txn.reads.has(Feature::WorkloadIdentity)? {
        for role in roles {
            let stored = txn.reads.unguarded_live_trusts(&role.name)?;
            role.trusts = stored.trusts.iter().map(trust_info).collect();
        }
    }
    Ok(())
}

/// So an approval for the role of one account is useless in every other account.
fn for_own_account(txn: &TxnBuilder<'_>, change: IdentityChange) -> IdentityChange {
    match txn.account() {
        Account::First => change,
        Account::Further(id) => change.in_account(id),
    }
}

fn has_subject(stored: &record::Trust, given: &v1::TrustInfo) -> bool {
    stored.issuer == given.issuer && stored.subject == given.subject
}

fn has_claims(stored: &record::Trust, given: &v1::TrustInfo) -> bool {
    stored.claims.iter().map(|claim| (&claim.key, &claim.value)).eq(&given.claims)
}

fn describe_trust(audit: &mut AuditFields<'_>, role: &str, trust: &v1::TrustInfo) {
    audit.add_role(role);
    describe_issuer(audit, &trust.issuer);
    audit.put("Subject", &trust.subject);
    for (name, value) in &trust.claims {
        audit.put(&format!("Claim.{name}"), value);
    }
}
