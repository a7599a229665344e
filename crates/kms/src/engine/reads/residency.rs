//! Reads of the residency rules, and of the records that a change of the rules depends on.

use std::sync::Arc;

use conclave_proto::Feature;
use conclave_seal::OperatorKeyRecord;
use conclave_seal::membership::Placement;
use conclave_store::{Kind, RecordId};

use super::{Reads, key_record_id, misplaced, tombstone_record_id};
use crate::engine::cache::CachedRecord;
use crate::engine::plan::DecideError;
use crate::model::key_ref::{AliasName, KeyId};
use crate::model::records::KeyTags;
use crate::model::residency::{Regions, Rules};

impl Reads<'_> {
    pub(crate) const RESIDENCY: RecordId = RecordId::singleton(Kind::Residency);

    pub(crate) fn residency(&mut self) -> Result<Arc<Rules>, DecideError> {
        if !self.has(Feature::Regions)? {
            return Ok(Arc::default());
        }
        match self.read_cached(Self::RESIDENCY)? {
            None => Ok(Arc::default()),
            Some(CachedRecord::Residency(rules)) => Ok(rules),
            Some(_) => Err(misplaced(Self::RESIDENCY)),
        }
    }

    /// Empty without a placement.
    pub(crate) fn allowed_regions(&mut self) -> Result<Regions, DecideError> {
        if !self.has(Feature::Regions)? {
            return Ok(Regions::new());
        }
        self.guard(Placement::RECORD);
        let blob = self.view.blob(&Placement::RECORD)?;
        Ok(blob.map(|blob| Placement::from_blob(&blob).regions().clone()).unwrap_or_default())
    }

    /// The public keys of the operator shares, and the Unix time in milliseconds before which no
    /// approval counts.
    pub(crate) fn operator_key(&mut self) -> Result<(OperatorKeyRecord, u64), DecideError> {
        let record = RecordId::singleton(Kind::OperatorKey);
        self.guard(record);
        let blob = self.view.blob(&record)?.ok_or(DecideError::Vanished { record })?;
        let operator_key = OperatorKeyRecord::parse(&blob).map_err(|_| misplaced(record))?;
        Ok((operator_key, self.theft_ms()?))
    }

    /// A tombstone ends only with a new replica, which must be within the rules that list the key.
    /// So only the answer `false` can be stale in a way that matters.
    pub(crate) fn unguarded_is_destroyed(&self, key: KeyId) -> bool {
        self.view.digest(&tombstone_record_id(key)).is_some()
    }

    /// Whether the key exists or was destroyed. Only the answer `false` can be stale.
    pub(crate) fn unguarded_was_created(&self, key: KeyId) -> bool {
        self.view.digest(&key_record_id(key)).is_some() || self.unguarded_is_destroyed(key)
    }

    pub(crate) fn unguarded_alias_target(
        &self,
        alias: &AliasName,
    ) -> Result<Option<KeyId>, DecideError> {
        let record = self.alias_record_id(alias);
        match self.view.digest(&record) {
            None => Ok(None),
            Some(_) => Ok(Some(self.unguarded_alias(record)?.key)),
        }
    }

    /// Neither parses the key material nor fills the cache, since callers scan all keys.
    pub(crate) fn unguarded_key_tags(&self, record: RecordId) -> Result<KeyTags, DecideError> {
        let blob = self.view.blob(&record)?.ok_or(DecideError::Vanished { record })?;
        let decoded = KeyTags::decode(&self.keyring.decrypt_record(&record, &blob)?);
        decoded.map_err(|source| DecideError::Record { record, source })
    }
}
