//! Reads of aliases.

use std::sync::Arc;

use conclave_store::{ChildSet, Kind, RecordId};

use super::{ALIASES_MAX, Reads, key_record_id, misplaced, split_page};
use crate::engine::cache::CachedRecord;
use crate::engine::plan::DecideError;
use crate::model::account::Account;
use crate::model::key_ref::{AliasName, KeyId};
use crate::model::records::AliasRecord;

impl Reads<'_> {
    /// An alias of the caller's account.
    pub(crate) fn alias(
        &mut self,
        name: &AliasName,
    ) -> Result<Option<Arc<AliasRecord>>, DecideError> {
        self.alias_in(self.account, name)
    }

    pub(crate) fn alias_in(
        &mut self,
        account: Account,
        name: &AliasName,
    ) -> Result<Option<Arc<AliasRecord>>, DecideError> {
        let record = self.cached_name_id_in(account, Kind::Alias, name.as_str());
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::Alias(alias)) if alias.account == account => Ok(Some(alias)),
            Some(_) => Err(misplaced(record)),
        }
    }

    pub(crate) fn alias_record_id(&self, name: &AliasName) -> RecordId {
        self.name_id_in(self.account, Kind::Alias, name.as_str())
    }

    /// The aliases of a key, sorted. Guarding the child set is enough, since moving an alias to a
    /// different key changes the set.
    pub(crate) fn aliases_of(&mut self, key: KeyId) -> Result<Vec<String>, DecideError> {
        let set = alias_set(key);
        let mut names = Vec::new();
        for record in self.children(set, ALIASES_MAX as usize) {
            names.push(self.unguarded_alias(record)?.name.clone());
        }
        names.sort();
        Ok(names)
    }

    pub(crate) fn has_room_for_alias(&mut self, key: KeyId) -> bool {
        self.has_room(alias_set(key), ALIASES_MAX)
    }

    /// A page of a key's aliases, and whether more follow.
    pub(crate) fn unguarded_page_of_aliases(
        &self,
        key: KeyId,
        after: Option<&RecordId>,
        limit: usize,
    ) -> (Vec<RecordId>, bool) {
        split_page(self.view.children(&alias_set(key), after, limit + 1), limit)
    }

    pub(crate) fn unguarded_alias(
        &self,
        record: RecordId,
    ) -> Result<Arc<AliasRecord>, DecideError> {
        match self.unguarded(record)? {
            Some((_, CachedRecord::Alias(alias))) => Ok(alias),
            Some(_) => Err(misplaced(record)),
            None => Err(DecideError::Vanished { record }),
        }
    }
}

fn alias_set(key: KeyId) -> ChildSet {
    ChildSet::new(key_record_id(key), Kind::Alias)
}
