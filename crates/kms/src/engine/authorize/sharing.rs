//! Decides whether a caller gets to see a key of another account at all.
//!
//! A key is *shared* with a caller if the action has the scope `Shared`, and each side has named the
//! other somewhere. The policies then decide as usual, and a denial may give its cause. Any other
//! foreign key gets exactly the check of a key that does not exist, so that neither the response nor
//! the audit entry depends on what another account has done alone.

use conclave_policy::AccessRequest;

use super::check::{Check, evaluate_all};
use super::evaluation::Evaluation;
use super::subject::Subject;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::action::{Action, Scope};
use crate::model::key_ref::{KeyId, KeyRef};
use crate::model::refusal::account::AccountRefusal;

/// Refuses an allowed request for a shared key whose account is suspended. A grant can still end.
pub(super) fn check_owners(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    checks: &[Check],
) -> Result<(), Abort> {
    if matches!(action, Action::RetireGrant | Action::RevokeGrant) {
        return Ok(());
    }
    for check in checks.iter().filter(|check| check.other_account.is_some()) {
        if let Some(key) = check.key()
            && txn.find_suspended(key.account)?.is_some()
        {
            let resource = check.named.as_ref().unwrap_or(&check.resource).clone();
            return Err(AccountRefusal::KeySuspended { resource }.into());
        }
    }
    Ok(())
}

impl Check {
    /// The check of the key that a request for `action` names. `name` is the action in policies.
    pub(super) fn of_key_ref(
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        action: Action,
        name: String,
        key_ref: &KeyRef,
    ) -> Result<Self, Abort> {
        let mut check = match txn.resolve_own_key(key_ref) {
            Ok(key) => Self::of_key(txn, subject, name, key)?,
            Err(Abort::Refused(_)) => {
                let mut missing = Self::of_missing_key(txn, name, key_ref);
                match missing.find_shared_key(txn, subject, action, key_ref)? {
                    Some(shared) => shared,
                    None => return Ok(missing),
                }
            }
            Err(failure) => return Err(failure),
        };
        check.named = key_ref.is_alias().then(|| key_ref.arn(txn.domain));
        Ok(check)
    }

    /// The cause of a further account's denial, if a ciphertext names a key that this account has
    /// destroyed. As in the first account, only a caller whose roles allow the decryption learns it.
    pub(super) fn explain_destruction(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
    ) -> Result<Option<String>, DecideError> {
        let is_decryption = matches!(self.action.as_str(), "kms:Decrypt" | "kms:ReEncryptFrom");
        if !is_decryption || !self.is_missing || self.other_account.as_deref() != Some("") {
            return Ok(None);
        }
        let Some(key) = self.resource.rsplit('/').next().and_then(KeyId::parse) else {
            return Ok(None);
        };
        let Some(destroyed) = txn.find_destruction(key)? else { return Ok(None) };
        let own = [Self::new(self.action.clone(), self.resource.clone())];
        let is_allowed = evaluate_all(txn, subject, &own, 0)?.iter().all(Evaluation::is_allowed);
        Ok(is_allowed.then(|| format!("because the key was destroyed on {}", destroyed.time())))
    }

    /// In the first account, the operation reports the missing key if the roles allow the action,
    /// as it does in a domain without accounts. A further account is denied whatever could be a
    /// foreign key, as in AWS.
    fn of_missing_key(txn: &TxnBuilder<'_>, name: String, key_ref: &KeyRef) -> Self {
        let mut check = Self::new(name, key_ref.arn(txn.domain));
        check.is_missing = true;
        if txn.account().is_first() {
            return check;
        }
        check.other_account = key_ref.other_account(txn.domain).map(str::to_owned);
        if key_ref.is_in_any_account {
            check.other_account = Some(String::new());
            check.named = check.resource.rsplit(':').next().map(str::to_owned);
        }
        check
    }

    /// The check to use in place of this check of a missing key. Notes if the caller's own roles are
    /// an obstacle, which is no secret.
    fn find_shared_key(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        action: Action,
        key_ref: &KeyRef,
    ) -> Result<Option<Self>, DecideError> {
        if action.scope() != Scope::Shared {
            return Ok(None);
        }
        let own = &subject.domain(txn.domain).account;
        let identity = subject.identity_policies();
        let is_named_by_roles = |resource_account: &str| {
            let request = AccessRequest { resource_account, ..self.request(own, subject) };
            identity.iter().any(|owner| owner.policy.names_other_side(&request))
        };
        let named = self.other_account.as_deref().filter(|_| !key_ref.is_in_any_account);
        if named.is_some_and(|account| !is_named_by_roles(account)) {
            self.lacks_role_for_account = true;
            return Ok(None);
        }
        let Some(key) = txn.find_foreign_key(key_ref, is_named_by_roles)? else { return Ok(None) };
        let check = Self::of_key(txn, subject, self.action.clone(), key)?;
        let request = check.request(own, subject);
        let is_in_policy = check.key_policy().is_some_and(|it| it.names_other_side(&request));
        if !is_in_policy && !check.has_any_grant(txn, subject)? {
            return Ok(None);
        }
        // The entry has assumed that a ciphertext's key is in the caller's account.
        if key_ref.is_in_any_account {
            for resource in txn.entry.resources.iter_mut().filter(|it| **it == self.resource) {
                resource.clone_from(&check.resource);
            }
        }
        Ok(Some(check))
    }
}
