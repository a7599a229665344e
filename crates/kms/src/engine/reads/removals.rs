//! Reads of the counts of removals.

use conclave_proto::{Feature, record};
use conclave_store::{Kind, RecordId};

use super::Reads;
use crate::engine::plan::DecideError;
use crate::model::account::Account;
use crate::model::removal::Right;

impl Reads<'_> {
    /// The records that count the removals of `right` from the `resources`, each once. Below the
    /// level there are none, because an older node would stop at their guards.
    pub(crate) fn removal_records<'r>(
        &mut self,
        right: Right,
        resources: impl IntoIterator<Item = &'r String>,
    ) -> Result<Vec<RecordId>, DecideError> {
        if !self.has(Feature::Removals)? {
            return Ok(Vec::new());
        }
        let names = resources.into_iter().filter_map(|resource| right.name_on(resource));
        let account = if right == Right::KeyStores { self.account } else { Account::First };
        let mut records: Vec<_> =
            names.map(|name| self.name_id_in(account, Kind::Removals, &name)).collect();
        records.sort();
        records.dedup();
        Ok(records)
    }

    pub(crate) fn unguarded_removals(
        &self,
        record: RecordId,
    ) -> Result<record::Removals, DecideError> {
        Ok(self.unguarded_message(record)?.unwrap_or_default())
    }
}
