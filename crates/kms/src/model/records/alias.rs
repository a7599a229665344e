//! The record of an alias, a child of the key's record.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_seal::SecretFree;
use prost::Message;

use super::encoding::{RecordError, decode_key_id};
use crate::model::account::Account;
use crate::model::key_ref::KeyId;

#[derive(Debug)]
pub(crate) struct AliasRecord {
    /// Includes the prefix `alias/`.
    pub(crate) name: String,
    /// Also the account of the key.
    pub(crate) account: Account,
    pub(crate) key: KeyId,
    pub(crate) created_ms: u64,
    /// When the alias last moved to a different key, or 0 if never.
    pub(crate) updated_ms: u64,
}

impl AliasRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::Alias::from_plaintext(plaintext)?;
        Ok(Self {
            key: decode_key_id(&stored.key_id)?,
            account: Account::from_stored(&stored.account)?,
            name: stored.name,
            created_ms: stored.created_ms,
            updated_ms: stored.updated_ms,
        })
    }

    pub(crate) fn encode(&self) -> Secret {
        let stored = record::Alias {
            name: self.name.clone(),
            account: self.account.to_stored(),
            key_id: self.key.bytes().to_vec(),
            created_ms: self.created_ms,
            updated_ms: self.updated_ms,
        };
        Secret::from_vec(stored.encode_to_vec())
    }
}
