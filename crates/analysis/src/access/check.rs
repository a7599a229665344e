//! Finds the errors and the traps in a policy or a folder, without a cluster.

use std::{collections::BTreeMap, sync::Arc};

use conclave_kms::DomainInfo;
use conclave_policy::{AccountId, Environment, Policy, PolicyKind};
use conclave_proto::Feature;
use serde::Serialize;
use serde_json::Value;

use super::{
    across::warnings_before_write,
    manifest::{InvalidPlan, Manifest},
    model::{Keys, Kinds, Model},
    plan::Plan,
};
use crate::account::CallerAccount;

const LOCKOUT: &str = "Nobody could replace this policy, so a node refuses it without \
    --bypass-lockout-check. Allow kms:PutKeyPolicy to the key's administrators.";

/// The findings for one policy.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct CheckedPolicy {
    /// A [`kind_label`], or `policy` for a text that is no JSON.
    pub kind: &'static str,
    /// The reason why a node would refuse the policy.
    pub error: Option<String>,
    /// The statements that cannot mean what their author wrote.
    pub warnings: Vec<String>,
}

/// Without a `kind`, takes a policy for a key policy if a statement names principals.
/// `other_accounts` are the ids that the policy may name besides its own. `None` allows any.
pub fn check_policy(
    text: &str,
    kind: Option<PolicyKind>,
    environment: &Environment,
    other_accounts: Option<&[String]>,
) -> CheckedPolicy {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let statements = match &json["Statement"] {
        Value::Array(statements) => statements.as_slice(),
        single => std::slice::from_ref(single),
    };
    let names_principals = |it: &Value| it.get("Principal").or(it.get("NotPrincipal")).is_some();
    let is_key_policy = statements.iter().any(names_principals);
    let kind = kind.unwrap_or(if is_key_policy { PolicyKind::Key } else { PolicyKind::Identity });
    let mut checked = CheckedPolicy {
        kind: if json.is_null() { "policy" } else { kind_label(kind) },
        error: None,
        warnings: Vec::new(),
    };
    // A node refuses a policy with an account that does not exist.
    let parsed = Policy::parse(text, kind).and_then(|policy| {
        let own = environment.account.clone().or_else(|| first_account(&policy));
        let exists = |id: AccountId| {
            other_accounts.is_none_or(|others| own.iter().chain(others).any(|it| it == id.as_str()))
        };
        policy.check_accounts(exists).map(|()| policy)
    });
    match parsed {
        Err(error) => checked.error = Some(error.to_string()),
        Ok(policy) => {
            checked.warnings.extend(warnings_before_write(&policy, environment));
            checked.warnings.extend(
                policy
                    .locks_everybody_out(environment.account.as_deref())
                    .then(|| LOCKOUT.to_owned()),
            );
        }
    }
    checked
}

/// Plans the folder for an empty domain at the newest feature level, which validates every request
/// of `conclave apply`.
pub fn try_plan(
    mut manifest: Manifest,
    mut account: Option<String>,
    place: CallerAccount,
    now_ms: u64,
) -> Result<(), InvalidPlan> {
    for (alias, key) in &mut manifest.keys {
        // Another domain creates a replica.
        key.replica_of = None;
        // An imported key exists before the first `apply`, and so the empty domain lacks the key.
        if std::mem::take(&mut key.imported) && key.rotation_days.is_some() {
            return Err(InvalidPlan(format!("key {alias}: an imported key has no rotation_days")));
        }
        let text = key.policy_text.as_deref();
        account = account.or_else(|| first_account(&Policy::parse(text?, PolicyKind::Key).ok()?));
    }
    let empty = Model {
        trusts: [].into(),
        domain: DomainInfo {
            name: "local".to_owned(),
            account: account.unwrap_or_else(|| "0".repeat(12)),
        },
        account: place,
        feature_level: Feature::LEVEL_MAX,
        now_ms,
        caller: String::new(),
        node_region: String::new(),
        known: Kinds::default(),
        settings: Arc::default(),
        roles: BTreeMap::new(),
        principals: BTreeMap::new(),
        keys: Keys::default(),
        open_tokens: None,
    };
    Plan::new(&empty, &manifest, false).map(drop)
}

/// The kind of a policy, for people.
pub fn kind_label(kind: PolicyKind) -> &'static str {
    match kind {
        PolicyKind::Key => "key policy",
        PolicyKind::Identity => "identity policy",
    }
}

fn first_account(policy: &Policy) -> Option<String> {
    policy.principals().find_map(|named| Some(named.account()?.as_str().to_owned()))
}
