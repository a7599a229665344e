//! The transit key behind one of its versions.
//!
//! Only symmetric keys rotate, so each version of another transit key is a key of its own, with the
//! alias `NAME/-vN`. The alias `NAME` points at the latest version. People restrict a transit key by
//! that name, so a use of another version also needs the permission and the state of the latest.

use conclave_proto::Feature;
use std::sync::Arc;

use super::Reads;
use crate::engine::plan::DecideError;
use crate::model::key_ref::AliasName;
use crate::model::records::KeyRecord;
use crate::model::spec::KeySpec;

/// A transit key that has a given key as a version, but not as its latest.
pub(crate) struct TransitKey {
    pub(crate) name: AliasName,
    /// `None` if the name does not exist.
    pub(crate) latest: Option<Arc<KeyRecord>>,
}

impl Reads<'_> {
    /// The transit keys that `version` obeys: one for each of its version aliases.
    pub(crate) fn transit_keys_above(
        &mut self,
        version: &KeyRecord,
    ) -> Result<Vec<TransitKey>, DecideError> {
        let mut found = Vec::new();
        if version.spec == KeySpec::SymmetricDefault || !self.has(Feature::TransitVersions)? {
            return Ok(found);
        }
        for alias in self.aliases_of(version.id)? {
            let Some(name) = AliasName::transit_name_in(&alias) else { continue };
            let latest = match self.alias_in(version.account, &name)? {
                Some(stored) if stored.key == version.id => continue,
                Some(stored) => self.key(stored.key)?,
                None => None,
            };
            found.push(TransitKey { name, latest });
        }
        Ok(found)
    }
}
