//! Finds the key that a request names.
//!
//! An operation sees a key of another account only if the authorization has found it *shared* with
//! the caller. For every other foreign key, it gets the refusal for a key that does not exist.

mod destroyed;

use std::sync::Arc;

use conclave_policy::AccountId;

use super::plan::DecideError;
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::key_ref::{AliasName, KeyId, KeyName, KeyRef};
use crate::model::records::KeyRecord;
use crate::model::refusal::Refusal;
use crate::model::refusal::integration::IntegrationRefusal;

impl TxnBuilder<'_> {
    /// Resolves a key reference and adds the key to the audit entry. Accepts keys in every state.
    pub(crate) fn find_key(&mut self, key_ref: &KeyRef) -> Result<Arc<KeyRecord>, Abort> {
        let key = self.resolve_key(key_ref)?;
        self.check_authorized(key.id)?;
        self.add_resource(self.key_arn(&key));
        Ok(key)
    }

    /// Guards against an operation that forgets a key in `describe`, and so skips the key policy.
    pub(super) fn check_authorized(&self, key: KeyId) -> Result<(), DecideError> {
        if self.authorized_keys.contains(&key) {
            return Ok(());
        }
        Err(DecideError::Unauthorized { arn: self.domain.key_arn(key) })
    }

    /// Resolves a reference to an own or a shared key, without a check of the key policy.
    pub(crate) fn resolve_key(&mut self, key_ref: &KeyRef) -> Result<Arc<KeyRecord>, Abort> {
        match self.resolve_own_key(key_ref) {
            Err(Abort::Refused(refusal)) if !self.shared_keys.is_empty() => {
                let key = self.find_foreign_key(key_ref, |_| true)?;
                key.filter(|key| self.shared_keys.contains(&key.id)).ok_or(refusal.into())
            }
            resolved => resolved,
        }
    }

    /// The key of another account that a reference names, whether or not the key is shared. Reads
    /// no record for an ARN whose account fails `may_look_into`.
    pub(crate) fn find_foreign_key(
        &mut self,
        key_ref: &KeyRef,
        may_look_into: impl Fn(&str) -> bool,
    ) -> Result<Option<Arc<KeyRecord>>, DecideError> {
        if let (KeyName::Id(id), true) = (&key_ref.name, key_ref.is_in_any_account) {
            let key = self.reads.key(*id)?.filter(|key| key.account != self.account());
            return Ok(key.filter(|key| may_look_into(&self.domain_of(key.account).account)));
        }
        let digits = key_ref.other_account(self.domain).filter(|digits| may_look_into(digits));
        let Some(account) = digits.and_then(AccountId::parse) else { return Ok(None) };
        let account = self.account_with_id(account);
        let id = match &key_ref.name {
            KeyName::Id(id) => Some(*id),
            KeyName::Alias(alias) => self.reads.alias_in(account, alias)?.map(|alias| alias.key),
            KeyName::Unassigned(_) => None,
        };
        let Some(id) = id else { return Ok(None) };
        Ok(self.reads.key(id)?.filter(|key| key.account == account))
    }

    /// Resolves a reference to a key of the caller's account.
    pub(super) fn resolve_own_key(&mut self, key_ref: &KeyRef) -> Result<Arc<KeyRecord>, Abort> {
        self.check_domain(key_ref)?;
        let id = match &key_ref.name {
            KeyName::Id(id) => *id,
            KeyName::Alias(alias) => match self.reads.alias(alias)? {
                Some(alias) => alias.key,
                None if AliasName::service_in(alias.as_str()).is_some() => {
                    return Err(
                        IntegrationRefusal::NoManagedKey { arn: key_ref.arn(self.domain) }.into()
                    );
                }
                None => return Err(Refusal::UnknownAlias { arn: key_ref.arn(self.domain) }.into()),
            },
            KeyName::Unassigned(_) => {
                return Err(Refusal::UnknownKey { arn: key_ref.arn(self.domain) }.into());
            }
        };
        self.reads
            .key(id)?
            .filter(|key| key.account == self.account())
            .ok_or_else(|| Refusal::UnknownKey { arn: self.domain.key_arn(id) }.into())
    }

    /// Refuses an ARN of a different region or account.
    pub(crate) fn check_domain(&self, key_ref: &KeyRef) -> Result<(), Refusal> {
        match &key_ref.arn_domain {
            Some(named) if named.name != self.domain.name => {
                Err(Refusal::ForeignArn { region: named.name.clone() })
            }
            Some(named) if named != self.domain => {
                Err(Refusal::UnknownKey { arn: key_ref.arn(self.domain) })
            }
            _ => Ok(()),
        }
    }
}
