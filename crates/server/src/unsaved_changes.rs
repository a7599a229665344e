//! How far continuous backup is behind the records, and the time up to which a restore would succeed.

use std::collections::BTreeSet;

use conclave_history::JournalTerms;
use conclave_proto::record::SavedChain;
use conclave_proto::v1::JournalStatus;
use conclave_replica::AppliedView;
use conclave_store::{ReadError, public};

/// The progress of continuous backup in one view.
pub(crate) struct SaveProgress {
    /// `None` until the first backup of this history and this start of the journal.
    chain: Option<SavedChain>,
    last_change: u64,
    /// The cluster time of the oldest unsaved change, or of the chain's end if the buffer has lost it.
    unsaved_since_ms: Option<u64>,
    /// The time of the oldest unsaved change that this node still has.
    pub(crate) oldest_buffered_ms: Option<u64>,
}

impl SaveProgress {
    /// `None` without continuous backup.
    pub(crate) fn read(view: &AppliedView<'_>) -> Result<Option<Self>, ReadError> {
        let Some(terms) = JournalTerms::read(view)?.filter(|it| it.base.continuous) else {
            return Ok(None);
        };
        let chain = terms.read_chain(view)?;
        let buffer = view.changes();
        let mut unsaved = buffer.since(chain.map_or(0, |it| it.log_index));
        let oldest_buffered_ms = unsaved.find(|it| it.is_essential()).map(|it| it.time.0);
        let before_gap = chain.filter(|chain| chain.log_index < buffer.complete_after());
        let unsaved_since_ms = before_gap.map(|chain| chain.time_ms).or(oldest_buffered_ms);
        let last_change = view.state().last_change().0;
        Ok(Some(Self { oldest_buffered_ms, chain, last_change, unsaved_since_ms }))
    }

    /// Whether every change up to the applied entry `log_index` is saved.
    pub(crate) fn has_saved(&self, log_index: u64) -> bool {
        self.chain.is_some_and(|it| {
            it.damage.is_none() && it.log_index >= log_index.min(self.last_change)
        })
    }

    /// The time up to which the repository has every change. `None` without a chain.
    pub(crate) fn restorable_until_ms(&self, now_ms: u64) -> Option<u64> {
        Some(match self.chain?.damage {
            Some(damage) => damage.restorable_until_ms,
            None => self.unsaved_since_ms.unwrap_or(now_ms),
        })
    }

    /// Adds the unsaved changes to the markers that `status` has counted.
    pub(crate) fn add_to(
        &self,
        status: &mut JournalStatus,
        view: &AppliedView<'_>,
    ) -> Result<(), ReadError> {
        status.awaits_backup |= self.chain.is_none_or(|chain| chain.damage.is_some());
        let Some(since_ms) = self.unsaved_since_ms else { return Ok(()) };
        let saved_index = self.chain.map_or(0, |chain| chain.log_index);
        let newest_material = public::NEWEST_KEY_VERSION.read(view)?;
        let has_material =
            self.chain.is_some() && newest_material.is_some_and(|it| it.0 >= saved_index);
        let buffer = view.changes();
        let unsaved = || buffer.since(saved_index).filter(|change| change.is_essential());
        let keys: BTreeSet<_> = unsaved().flat_map(|change| change.new_material()).collect();
        status.waiting_changes = (unsaved().count() as u32).max(1);
        status.waiting_keys = status.waiting_keys.max(keys.len() as u32).max(has_material.into());
        if !(1..since_ms).contains(&status.oldest_waiting_ms) {
            status.oldest_waiting_ms = since_ms;
        }
        Ok(())
    }
}
