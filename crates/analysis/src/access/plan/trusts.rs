//! The steps for the trusts of roles.

use conclave_kms::identity::{TrustRule, TrustTerms};
use conclave_kms::{Action, Request};
use conclave_proto::{Feature, v1};

use super::Plan;
use crate::access::manifest::InvalidPlan;
use crate::access::step::Call;
use crate::account::CallerAccount;
use crate::text::printable;

impl Plan {
    /// The request for the approval of all widenings, if there are any.
    pub fn to_trust_plan(&self) -> Option<v1::RequestTrustPlanRequest> {
        (!self.widenings.is_empty())
            .then(|| v1::RequestTrustPlanRequest { steps: self.widenings.clone() })
    }

    /// Adds an obstacle for each widening that the account's people cannot approve. Without the
    /// `issuers`, only the nodes find that out.
    pub fn check_trust_terms(&mut self, issuers: Option<&[v1::IssuerInfo]>) {
        let Some(request) = self.to_trust_plan() else { return };
        let mut obstacles = Vec::new();
        let mut needs_second_person = false;
        for v1::PlannedStep { role, trusts, .. } in &self.widenings {
            for (trust, issuers) in trusts.iter().filter_map(|trust| Some((trust, issuers?))) {
                let issuer = issuers.iter().find(|it| it.name == trust.issuer);
                match issuer.map(|issuer| find_trust_rule(issuer, &self.model.account, &self.model.domain.account, &trust.subject)) {
                    None => obstacles.push(format!("role {role}: no issuer is named {}; see `conclave issuer list`.", trust.issuer)),
                    Some(TrustRule::ShareHolders) => obstacles.push(format!(
                        "role {role}: the role has trusts beyond their issuer's terms, such as {}, so the change needs the \
                         approvals of k operators. First make it with `conclave role trust`, `attach-policy` or `detach-policy`. \
                         `conclave issuer list` shows which subjects the terms cover.",
                        trust.subject
                    )),
                    Some(rule) => needs_second_person |= rule == TrustRule::TwoPerson,
                }
            }
        }
        obstacles.dedup();
        if obstacles.is_empty() {
            let too_early = Feature::TrustPlans.require(self.model.feature_level).err();
            obstacles.extend(too_early.map(|error| format!("trusts: {error}")));
            let too_large = Request::try_from(request).err();
            obstacles
                .extend(too_large.map(|error| format!("trusts: {error}. Apply fewer at a time.")));
            let denial = self.model.denial_of_caller(&Action::RequestTrustPlan.policy_name(), "*");
            obstacles.extend(
                denial.map(|denial| format!("trusts: you may not call RequestTrustPlan. {denial}")),
            );
        }
        self.obstacles.extend(obstacles.iter().map(|it| printable(it)));
        if needs_second_person {
            self.warnings.push("the plan gives trusted subjects rights, which takes one approval of a second person".to_owned());
        }
    }

    pub(super) fn remove_trusts(
        &mut self,
        role: &str,
        wanted: &[v1::TrustInfo],
    ) -> Result<(), InvalidPlan> {
        let mut present = self.model.trusts.remove(role).unwrap_or_default();
        while let Some(surplus) = present.iter().find(|it| !wanted.contains(it)).cloned() {
            let v1::TrustInfo { issuer, subject, claims, .. } = surplus;
            // Without claims, the request removes every trust of the subject. Later steps add the wanted ones again.
            let removed = present.extract_if(.., |it| {
                it.issuer == issuer
                    && it.subject == subject
                    && (claims.is_empty() || it.claims == claims)
            });
            let old: String = removed.map(|trust| trust_text(&trust)).collect();
            let call = Call::RemoveTrust(v1::RemoveTrustRequest {
                role: role.to_owned(),
                issuer,
                subject,
                claims,
            });
            self.push(&format!("role {role}"), &self.model.domain.role_arn(role), call, &old, "")?;
        }
        if !present.is_empty() {
            self.model.trusts.insert(role.to_owned(), present);
        }
        Ok(())
    }

    /// The model must have the role.
    pub(super) fn add_trust(
        &mut self,
        role: &str,
        trust: &v1::TrustInfo,
    ) -> Result<(), InvalidPlan> {
        let present = self.model.trusts.entry(role.to_owned()).or_default();
        if present.contains(trust) {
            return Ok(());
        }
        present.push(trust.clone());
        self.widenings.push(v1::PlannedStep {
            adds_trust: true,
            role: role.to_owned(),
            policies: self.model.roles[role].info().policies.clone(),
            trusts: vec![trust.clone()],
        });
        let call = Call::AddTrust(v1::AddTrustRequest {
            role: role.to_owned(),
            trust: Some(trust.clone()),
            approvals: Vec::new(),
        });
        self.push(
            &format!("role {role}"),
            &self.model.domain.role_arn(role),
            call,
            "",
            &trust_text(trust),
        )
    }
}

/// Who approves a trust of `subject` in the caller's account, which has the 12 digits `id`.
pub fn find_trust_rule(
    issuer: &v1::IssuerInfo,
    account: &CallerAccount,
    id: &str,
    subject: &str,
) -> TrustRule {
    let name = match account {
        CallerAccount::Further { name, .. } => Some(name.as_str()),
        CallerAccount::Only | CallerAccount::First { .. } => None,
    };
    match issuer.trust_terms.clone().map(TrustTerms::parse) {
        Some(Ok(terms)) => terms.rule_for(id, name, subject),
        // The terms of a newer version count as the strictest.
        Some(Err(_)) | None => TrustRule::ShareHolders,
    }
}

fn trust_text(trust: &v1::TrustInfo) -> String {
    let v1::TrustInfo { issuer, subject, claims, duration_seconds_max, .. } = trust;
    let claims: String = claims.iter().map(|(name, value)| format!(" {name}={value}")).collect();
    format!("trust {subject} of {issuer}{claims}, for {duration_seconds_max} s at a time\n")
}
