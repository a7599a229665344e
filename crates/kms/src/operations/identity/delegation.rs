//! Finds out whether the issuers' terms leave a change to the people of the role's account.

use std::collections::BTreeSet;

use conclave_audit::parameters::TRUSTS_SHA256;
use conclave_crypto::sha256;
use prost::Message;
use serde_json::{Value, json};

use crate::engine::authorize::ROLE_POLICY_PARAMETER;
use crate::engine::authorize::removals::count_removals_of_others;
use crate::engine::request::Delegation;
use crate::model::identity::trust::trust_info;
use crate::model::identity::trust_terms::TrustRule;
use crate::operations::prelude::*;

/// What it takes to give the subjects of `trusts` the policies of `role`. The strictest issuer decides.
/// `None` if that takes k operators, or if there are no trusts.
pub(super) fn delegate_trusts(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    role: &v1::RoleInfo,
    trusts: &[v1::TrustInfo],
) -> Result<Option<Delegation>, DecideError> {
    let accounts = txn.reads.unguarded_accounts()?;
    let mut strictest = None;
    let mut shown = Vec::new();
    let mut exact = BTreeSet::new();
    for trust in trusts {
        let Some(issuer) = txn.reads.issuer(&trust.issuer)?.filter(|it| it.is_registered()) else {
            return Ok(None);
        };
        let rule = issuer.trust_terms.rule_for(
            &txn.domain.account,
            accounts.name_of(txn.account()),
            &trust.subject,
        );
        strictest = strictest.max(Some(rule));
        exact.insert(format!("{} {}", issuer.registration, hex::encode(trust.encode_to_vec())));
        // With the registration, an approval does not fit a later issuer of the same name.
        shown.push(json!({
            "issuer": trust.issuer,
            "url": issuer.terms.url,
            "registration": format!("{:016x}", issuer.registration),
            "subject": trust.subject,
            "claims": trust.claims,
        }));
    }
    let Some(rule) = strictest.filter(|rule| *rule != TrustRule::ShareHolders) else {
        return Ok(None);
    };
    let mut documents = vec![(TRUSTS_SHA256.to_owned(), Value::from(shown).to_string())];
    // The policy of a built-in role depends on the node's version.
    for (name, text) in role.policies.iter().filter(|_| !role.built_in) {
        documents.push((format!("{ROLE_POLICY_PARAMETER}{name}"), text.clone()));
    }
    let policies: Vec<_> = role.policies.iter().collect();
    let mut step = json!([action.name(), role.name, policies, exact]).to_string();
    // Without a removal, the digest is the one that older nodes compute.
    if let removals @ 1.. = count_removals_of_others(txn, action, &role.name)? {
        step += &removals.to_string();
    }
    let steps = vec![sha256(&[step.as_bytes()]).to_vec()];
    Ok(Some(Delegation { needs_second_person: rule == TrustRule::TwoPerson, documents, steps }))
}

/// The same for new policies of a role, and all its present trusts.
pub(crate) fn delegate_policies(
    txn: &mut TxnBuilder<'_>,
    role: &v1::RoleInfo,
) -> Result<Option<Delegation>, DecideError> {
    let trusts: Vec<_> = txn.reads.live_trusts(&role.name)?.trusts.iter().map(trust_info).collect();
    delegate_trusts(txn, Action::UpdateRole, role, &trusts)
}
