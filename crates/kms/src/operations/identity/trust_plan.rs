//! RequestTrustPlan: asks for one approval of several changes that give subjects rights.
//! `engine/authorize/trust_plans.rs` counts the steps.

use std::collections::BTreeSet;

use conclave_audit::parameters::PLAN_SHA256;
use conclave_crypto::sha256;
use serde_json::{Value, json};

use super::common::find_issuer;
use super::delegation::delegate_trusts;
use crate::engine::request::Delegation;
use crate::model::access::{Role, built_in_role};
use crate::model::identity::trust::{TRUSTS_MAX, check_trust};
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

const STEPS_MAX: usize = 64;
/// Each takes a guard.
const ISSUERS_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct RequestTrustPlan {
    steps: Vec<PlannedStep>,
}

#[derive(Debug)]
struct PlannedStep {
    action: Action,
    role: v1::RoleInfo,
    trusts: Vec<v1::TrustInfo>,
}

impl RequestTrustPlan {
    pub(crate) fn parse(request: v1::RequestTrustPlanRequest) -> Result<Self, Refusal> {
        check_len("steps", request.steps.len(), 1, STEPS_MAX, "")?;
        let issuers: BTreeSet<_> =
            request.steps.iter().flat_map(|step| &step.trusts).map(|it| &it.issuer).collect();
        check_len("steps", issuers.len(), 1, ISSUERS_MAX, " issuers")?;
        let mut steps = Vec::new();
        for v1::PlannedStep { adds_trust, role: name, policies, trusts } in request.steps {
            check_len("trusts", trusts.len(), 1, if adds_trust { 1 } else { TRUSTS_MAX }, "")?;
            trusts.iter().try_for_each(check_trust)?;
            let role =
                Role::parse(v1::RoleInfo { name, policies, ..Default::default() })?.info().clone();
            let action = if adds_trust { Action::AddTrust } else { Action::UpdateRole };
            steps.push(PlannedStep { action, role, trusts });
        }
        Ok(Self { steps })
    }

    fn roles_and_actions(&self) -> BTreeSet<(&str, String)> {
        self.steps.iter().map(|step| (step.role.name.as_str(), step.action.policy_name())).collect()
    }

    /// What the approvers read. With the digest of the steps, it fits no later issuer of the same name.
    fn to_document(&self, digests: &[Vec<u8>]) -> String {
        let mut shown = Vec::new();
        let mut previous = None;
        for PlannedStep { action, role, trusts } in &self.steps {
            let readable = |text: &String| text.parse().unwrap_or_else(|_| json!(text));
            let policies = match previous.replace(role) == Some(role) {
                true => json!("as in the step before"),
                false => role.policies.iter().map(|(name, text)| (name, readable(text))).collect(),
            };
            let trusts = trusts.iter().map(|it| {
                json!({
                    "issuer": it.issuer,
                    "subject": it.subject,
                    "claims": it.claims,
                    "has_claim_paths": it.has_claim_paths,
                    "max_duration_seconds": it.duration_seconds_max,
                })
            });
            shown.push(json!({
                "action": action.name(),
                "for_role": role.name,
                "gives_subjects": trusts.collect::<Value>(),
                "policies": policies,
            }));
        }
        json!({ "digest": hex::encode(sha256(&[&digests.concat()])), "steps": shown }).to_string()
    }
}

impl Operation for RequestTrustPlan {
    fn action(&self) -> Action {
        Action::RequestTrustPlan
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        for (role, action) in self.roles_and_actions() {
            audit.add_resource(format!("role/{role}"));
            audit.require_action(action, Target::Role(role.to_owned()));
        }
        audit.resources.dedup();
        audit.put("Steps", &self.steps.len().to_string());
    }

    fn delegation(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<Delegation>, DecideError> {
        if !txn.reads.has(Feature::TrustPlans)? {
            return Ok(None);
        }
        let mut needs_second_person = false;
        let mut steps = Vec::new();
        for step in &self.steps {
            let Some(part) = delegate_trusts(txn, step.action, &step.role, &step.trusts)? else {
                return Ok(None);
            };
            needs_second_person |= part.needs_second_person;
            steps.extend(part.steps);
        }
        let documents = vec![(PLAN_SHA256.to_owned(), self.to_document(&steps))];
        Ok(Some(Delegation { needs_second_person, documents, steps }))
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        txn.require(Feature::TrustPlans)?;
        for PlannedStep { action, role, trusts } in &self.steps {
            if built_in_role(&role.name).is_some() {
                return Err(Refusal::BuiltInRole { name: role.name.clone() }.into());
            }
            for trust in trusts {
                find_issuer(txn, &trust.issuer)?;
            }
            if delegate_trusts(txn, *action, role, trusts)?.is_none() {
                return Err(IdentityRefusal::BeyondTerms { role: role.name.clone() }.into());
            }
        }
        Ok(())
    }
}

impl ReadOperation for RequestTrustPlan {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        self.check_before_approval(txn)?;
        Ok(Response::RequestTrustPlan(v1::RequestTrustPlanResponse {}))
    }
}
