//! Finds the key that a request names.

use std::sync::Arc;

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
        self.add_key_resource(key.id);
        Ok(key)
    }

    /// Guards against an operation that forgets a key in `describe`, and so skips the key policy.
    pub(super) fn check_authorized(&self, key: KeyId) -> Result<(), DecideError> {
        if self.authorized_keys.contains(&key) {
            return Ok(());
        }
        Err(DecideError::Unauthorized { arn: self.domain.key_arn(key) })
    }

    /// Resolves a key reference, without a check of the key policy.
    pub(crate) fn resolve_key(&mut self, key_ref: &KeyRef) -> Result<Arc<KeyRecord>, Abort> {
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
