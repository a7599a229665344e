//! Finds the grants that `conclave migrate` has brought from format 1.
//!
//! Clients know such a grant by its *former id*. The id of its record must begin with the prefix of
//! the grantee, like every grant id, and continues with [`migrated_grant_suffix`]. So a search
//! compares ids in memory, and decrypts only the matches. No request creates a migrated grant, so
//! the absence of such a grant needs no guard.

use std::sync::Arc;

use conclave_store::RecordId;

use super::Reads;
use crate::engine::plan::DecideError;
use crate::model::grant::GrantId;
use crate::model::key_ref::KeyId;
use crate::model::records::{GrantRecord, KeyRecord};

/// Few ordinary ids have these bytes after the prefix.
const MARK: [u8; 2] = [0xf0, 0x01];
const IDS_PER_PAGE: usize = 1_024;

/// The last 10 bytes of the record id of a migrated grant: a mark, and the end of the former id.
pub fn migrated_grant_suffix(former_id: &[u8; 16]) -> [u8; 10] {
    let mut suffix = [0; 10];
    suffix[..2].copy_from_slice(&MARK);
    suffix[2..].copy_from_slice(&former_id[8..]);
    suffix
}

impl Reads<'_> {
    /// The id of the record of the grant that clients call `id`. Compares at most the ids of the
    /// key's grants.
    pub(crate) fn resolve_grant_id(&self, key: KeyId, id: GrantId) -> Result<GrantId, DecideError> {
        if self.view.digest(&super::grant_record_id(id)).is_some() {
            return Ok(id);
        }
        let (suffix, mut after) = (migrated_grant_suffix(id.bytes()), None);
        loop {
            let page = self.unguarded_grants(key, after, IDS_PER_PAGE);
            for record in page.iter().filter(|record| record.id().ends_with(&suffix)) {
                let grant = self.unguarded_grant(*record)?;
                if let Some(grant) = grant.filter(|grant| grant.former_id == Some(id)) {
                    return Ok(grant.id);
                }
            }
            match page.get(IDS_PER_PAGE - 1) {
                Some(last) => after = Some(GrantId::new(*last.id())),
                None => return Ok(id),
            }
        }
    }

    /// Reads and guards the grant of `key` that clients call `id`.
    pub(crate) fn grant_of_key(
        &mut self,
        key: KeyId,
        id: GrantId,
    ) -> Result<Option<Arc<GrantRecord>>, DecideError> {
        let id = self.resolve_grant_id(key, id)?;
        Ok(self.grant(id)?.filter(|grant| grant.key == key))
    }

    /// The migrated grant that a repeated CreateGrant with a name stands for.
    pub(crate) fn unguarded_migrated_twin(
        &self,
        key: &KeyRecord,
        wanted: &GrantRecord,
    ) -> Result<Option<Arc<GrantRecord>>, DecideError> {
        if wanted.name.is_none() {
            return Ok(None);
        }
        let has_mark = |record: &RecordId| record.id()[6..8] == MARK;
        let records = self.unguarded_grants_for(key, &wanted.grantee);
        for record in records.into_iter().filter(has_mark) {
            let grant = self.unguarded_grant(record)?;
            if grant.as_ref().is_some_and(|it| it.encode_parameters() == wanted.encode_parameters())
            {
                return Ok(grant);
            }
        }
        Ok(None)
    }
}
