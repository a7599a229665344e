//! The content of a new domain, and the changes of access that the operators must confirm.
//!
//! Format 1 stored key policies and grants, but only the roles of a principal decided a request.

use std::collections::BTreeMap;

use conclave_kms::access::{BuiltInRole, built_in_role, deny_meaning};
use conclave_kms::{DomainInfo, KeyId};
use conclave_policy::{AccessRequest, Context, Mode, Outcome, Policies, Policy};
use conclave_proto::record::KeyUsage;
use conclave_store::FEATURE_LEVEL;

const PUT_KEY_POLICY: &str = "kms:PutKeyPolicy";

/// The migrated records. Keys appear by their ids.
#[derive(Debug, Default)]
pub struct Review {
    /// The number of keys.
    pub keys: usize,
    /// The number of versions of all keys.
    pub key_versions: usize,
    /// The number of destroyed keys.
    pub tombstones: usize,
    /// The aliases of each key.
    pub aliases: BTreeMap<String, Vec<String>>,
    /// Sorted by name.
    pub principals: Vec<MigratedPrincipal>,
    /// The keys without the default policy.
    pub policies: Vec<PolicyReview>,
    /// All grants.
    pub grants: Vec<MigratedGrant>,
    /// The deletions, expiries and rotations whose dates have passed.
    pub overdue: Vec<DueAction>,
    /// Keys with the flag `MultiRegion`. A link carries only keys with an id `mrk-…`.
    pub multi_region_keys: Vec<String>,
}

impl Review {
    /// The policies that let no principal change the policy again.
    pub fn lockouts(&self) -> impl Iterator<Item = &PolicyReview> {
        let is_administrator = |it: &&MigratedPrincipal| {
            it.roles.iter().any(|role| role == BuiltInRole::KeyAdministrator.name())
        };
        self.policies.iter().filter(move |policy| {
            self.principals.iter().filter(is_administrator).all(|administrator| {
                let mut own = policy.losses.iter().filter(|it| it.principal == administrator.name);
                own.any(|loss| loss.denied.contains(&PUT_KEY_POLICY))
            })
        })
    }
}

/// A principal of the new domain.
#[derive(Debug)]
pub struct MigratedPrincipal {
    /// The name in the client certificate.
    pub name: String,
    /// Sorted.
    pub roles: Vec<String>,
}

/// A key policy that takes effect with the migration.
#[derive(Debug)]
pub struct PolicyReview {
    /// The key's id.
    pub key: String,
    /// The policy in the new domain.
    pub text: String,
    /// Whether the operators have given the text in place of the stored policy.
    pub is_replaced: bool,
    /// The principals that the policy restricts.
    pub losses: Vec<Loss>,
}

/// Actions on a key that the roles of a principal allow, but the key's policy may not.
#[derive(Debug, PartialEq, Eq)]
pub struct Loss {
    /// The principal's name.
    pub principal: String,
    /// Denied, unless a grant allows the action.
    pub denied: Vec<&'static str>,
    /// The decision depends on the request.
    pub conditional: Vec<&'static str>,
}

/// A grant that takes effect with the migration.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names are the fields of a grant")]
pub struct MigratedGrant {
    pub key: String,
    pub grantee: String,
    pub operations: Vec<String>,
    pub id: String,
}

/// An action that the new node performs as soon as the node is open.
#[derive(Debug)]
pub struct DueAction {
    /// The key's id.
    pub key: String,
    /// `deletion`, `expiry` or `rotation`.
    pub action: &'static str,
    /// Milliseconds since 1970.
    pub due_ms: u64,
}

/// Evaluates the uses of a key, and the change of its policy, for each principal.
pub(super) fn find_losses(
    domain: &DomainInfo,
    (key, usage): (KeyId, KeyUsage),
    policy: &Policy,
    principals: &[MigratedPrincipal],
) -> Vec<Loss> {
    let uses: &[&'static str] = match usage {
        KeyUsage::SignVerify => &["kms:Sign", "kms:Verify"],
        KeyUsage::GenerateVerifyMac => &["kms:GenerateMac", "kms:VerifyMac"],
        KeyUsage::KeyAgreement => &["kms:DeriveSharedSecret"],
        KeyUsage::EncapsulateDecapsulate => &["kms:Encapsulate", "kms:Decapsulate"],
        _ => &["kms:Encrypt", "kms:Decrypt", "kms:GenerateDataKey"],
    };
    let (resource, account) = (&domain.key_arn(key), &domain.account);
    let mut losses = Vec::new();
    for MigratedPrincipal { name, roles } in principals {
        let built_in = roles.iter().filter_map(|role| built_in_role(role));
        let identity: &Vec<_> = &built_in.flat_map(|role| role.identity_policies()).collect();
        let meaning = deny_meaning(FEATURE_LEVEL);
        let before = Policies { mode: Mode::Strict, meaning, key_policy: None, identity };
        let after = Policies { key_policy: Some(policy), ..before };
        let mut loss = Loss { principal: name.clone(), denied: vec![], conditional: vec![] };
        for &action in uses.iter().chain(&[PUT_KEY_POLICY]) {
            let (principal, resource_account) = (name, account);
            let request =
                AccessRequest { account, principal, roles, action, resource, resource_account };
            let allows = |policies: &Policies<'_>| {
                policies.evaluate(&request, &Context::default(), None).outcome == Outcome::Allow
            };
            if !allows(&before) {
                continue;
            }
            if !after.condition_keys(&request).is_empty() {
                loss.conditional.push(action);
            } else if !allows(&after) {
                loss.denied.push(action);
            }
        }
        if !loss.denied.is_empty() || !loss.conditional.is_empty() {
            losses.push(loss);
        }
    }
    losses
}
