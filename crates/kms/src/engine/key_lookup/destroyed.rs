//! Tells an account that it has destroyed a key, so that nobody looks for damage in a ciphertext.
//!
//! To every other account, a destroyed key looks like a key that has never existed.

use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::key_ref::{KeyId, KeyName, KeyRef};
use crate::model::refusal::Refusal;
use crate::model::refusal::destroyed::DestroyedKey;

impl TxnBuilder<'_> {
    /// The destruction of a key of the caller's account. Guards the tombstone, or its absence.
    pub(crate) fn find_destruction(
        &mut self,
        key: KeyId,
    ) -> Result<Option<DestroyedKey>, DecideError> {
        let account = self.account().to_stored();
        let tombstone = self.reads.tombstone(key)?.filter(|it| it.account == account);
        let arn = self.domain.key_arn(key);
        Ok(tombstone.map(|it| DestroyedKey { arn, destroyed_ms: it.destroyed_ms }))
    }

    /// Adds the destruction to the refusal of a missing key. The exception stays the same.
    pub(crate) fn explain_missing_key(&mut self, key_ref: &KeyRef, abort: Abort) -> Abort {
        let refuse: fn(DestroyedKey) -> Refusal = match &abort {
            Abort::Refused(Refusal::UnknownKey { .. }) => Refusal::NamedKeyDestroyed,
            Abort::Refused(Refusal::InvalidCiphertext) => Refusal::CiphertextKeyDestroyed,
            _ => return abort,
        };
        let (KeyName::Id(id), Ok(())) = (&key_ref.name, self.check_domain(key_ref)) else {
            return abort;
        };
        match self.find_destruction(*id) {
            Ok(Some(destroyed)) => Abort::Refused(refuse(destroyed)),
            Ok(None) => abort,
            Err(error) => Abort::Failed(error),
        }
    }
}
