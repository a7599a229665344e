//! What the key journal adds to the source of a recovery.

use conclave_history::{JournalSummary, RestorePlan};
use conclave_replica::recovery::RecoveryError;

use crate::recovery::error::RecoverError;
use crate::recovery::key_stores::NeededStores;
use crate::recovery::source::{OpenedSource, SourceSummary};

/// The verified changes and keys that one source lacks.
#[derive(Debug)]
pub struct SavedKeys {
    pub(super) source: SourceSummary,
    /// The source after the replay. `None` if the domain has no journal.
    pub(super) replayed: Option<OpenedSource>,
    pub(super) plan: RestorePlan,
    /// The key stores after the replay.
    pub key_stores: NeededStores,
}

impl SavedKeys {
    /// The statement for the operators.
    pub fn summary(&self) -> &JournalSummary {
        &self.plan.summary
    }

    /// The source as the recovery continues it, after the replay.
    pub fn recovered(&self) -> &SourceSummary {
        self.replayed.as_ref().map_or(&self.source, |replayed| &replayed.summary)
    }

    /// Fails if the changes and keys were selected for another state of the source.
    pub(super) fn check_source(&self, source: &SourceSummary) -> Result<(), RecoverError> {
        if self.source == *source { Ok(()) } else { Err(RecoveryError::Changed.into()) }
    }
}
