//! The domain keys that an object of the key journal carries, so that it opens without a backup.

use std::collections::BTreeMap;

use conclave_crypto::secret::{Key, Secret};
use conclave_proto::record;
use conclave_store::RecordId;

use super::load::unwrap_domain_keys;
use super::{KeyringError, RecordError, decrypt_blob};
use crate::ids::{DomainId, EpochNumber};

/// Domain keys that only decrypt records.
#[derive(Debug)]
pub struct SavedDomainKeys {
    domain: DomainId,
    keys: BTreeMap<u32, Key>,
}

impl SavedDomainKeys {
    /// Unwraps the keys in `wrapped` with the root key of `epoch`.
    ///
    /// # Errors
    /// If they are wrapped under another root key.
    pub fn open(
        domain: DomainId,
        epoch: EpochNumber,
        root: &Key,
        wrapped: &record::DomainKeys,
    ) -> Result<Self, KeyringError> {
        Ok(Self { domain, keys: unwrap_domain_keys(root, domain, epoch, wrapped)? })
    }

    /// Decrypts the record `id`.
    ///
    /// # Errors
    /// [`RecordError`] unless one of the keys has encrypted the blob for `id`.
    pub fn decrypt_record(&self, id: &RecordId, blob: &[u8]) -> Result<Secret, RecordError> {
        decrypt_blob(self.domain, &self.keys, id, blob)
    }
}
