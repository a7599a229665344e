//! Warnings about limits that an attacker can evade, or turn against others.

use super::findings::{Findings, name_of};
use crate::condition_key::ConditionKey;
use crate::syntax::document::{Statement, StatementEffect};

/// `actions` are the actions that the statement matches.
pub(super) fn check_limit(statement: &Statement, actions: &[&str], findings: &mut Findings) {
    if statement.uses_max().is_none() {
        return;
    }
    if actions.contains(&"kms:Decrypt") && !actions.contains(&"kms:ReEncryptFrom") {
        findings.advise(
            "the limit counts kms:Decrypt but not kms:ReEncryptFrom, with which a caller can move \
             the data to a key that has no limit. Add the action",
        );
    }
    let is_free = |key: &&ConditionKey| key.is_chosen_by_caller() && !key.is_proof_of_identity();
    if let Some(key) = statement.condition_keys().find(is_free) {
        findings.advise(format!(
            "the caller chooses {}, and a use with another value does not count. Remove the \
             condition, or add a limit without it",
            name_of(key)
        ));
    }
    if statement.effect == StatementEffect::Deny && statement.principals.is_some() {
        findings.advise(
            "a limit in a key policy counts all its callers together, so any of them can stop the \
             others, even a node whose seal needs the key. Put the Deny into a role, and keep an \
             Alert here",
        );
    }
}
