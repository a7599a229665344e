//! What the key journal adds to the source of a recovery.

use std::collections::{BTreeMap, BTreeSet};

use conclave_backup::JournalProblem;
use conclave_kms::journal::{JournalMode, StoredKeySummary};
use conclave_proto::record::StagedKeys;
use conclave_replica::recovery::RecoveryError;

use crate::recovery::error::RecoverError;
use crate::recovery::source::SourceSummary;

/// The verified key versions that one source lacks.
#[derive(Debug)]
pub struct SavedKeys {
    pub(super) source: SourceSummary,
    /// `None` if no object is newer than the source.
    pub(super) staged: Option<StagedKeys>,
    pub(super) summary: JournalSummary,
}

/// The statement for the operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalSummary {
    /// The mode in the source, which the recovered domain keeps.
    pub mode: JournalMode,
    /// The keys that come back or gain versions, the newest last.
    pub keys: Vec<KeySummary>,
    /// For each key id, the times of the creations, rotations and imports that are not undone.
    pub change_times_ms: BTreeMap<String, BTreeSet<u64>>,
    /// The ids of the accounts that come back with their keys, but without principals.
    pub missing_accounts: BTreeSet<String>,
    /// The stored keys that come back or change.
    pub stored_keys: StoredKeySummary,
    /// The keys and stored keys that the recovery cannot add.
    pub skipped: Vec<SkippedKey>,
    /// The objects that cannot be used.
    pub problems: Vec<JournalProblem>,
    /// Why the objects could not be listed.
    pub listing_error: Option<String>,
    /// Where the source's nodes kept the journal, if the given repository is neither that one nor a copy.
    pub unread_location: Option<String>,
    /// The objects after [`JournalOptions::until_ms`](super::JournalOptions::until_ms).
    pub ignored_objects: usize,
    /// The cluster time of the newest object that is used.
    pub last_ms: Option<u64>,
    /// Whether the journal was off for a time after the source, and so may lack keys.
    pub was_interrupted: bool,
    /// The feature level to which the recovery raises the domain, because the keys need it.
    pub raised_level: Option<u32>,
}

/// A key that gains material.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySummary {
    /// The id, as in the key's ARN.
    pub key_id: String,
    /// Whether the source lacks the whole key.
    pub is_new: bool,
    /// Whether the key comes back disabled.
    pub is_disabled: bool,
    /// Whether the key cannot rotate by itself, and so does not encrypt with its newest version.
    pub is_rotation_undone: bool,
    /// The number of added versions.
    pub versions: u32,
    /// The cluster time at which the key was last saved.
    pub saved_ms: u64,
}

/// A key whose saved material stays in the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedKey {
    /// The id, as in the key's ARN, or the id of a stored key.
    pub key_id: String,
    /// Text for operators.
    pub reason: String,
}

impl SavedKeys {
    /// The statement for the operators.
    pub fn summary(&self) -> &JournalSummary {
        &self.summary
    }

    /// The content of the file in the new data directory.
    ///
    /// # Errors
    /// If the keys were selected and encrypted for another state of the source.
    pub(super) fn staged_for(
        &self,
        source: &SourceSummary,
    ) -> Result<Option<&StagedKeys>, RecoverError> {
        match self.source == *source {
            true => Ok(self.staged.as_ref()),
            false => Err(RecoveryError::Changed.into()),
        }
    }
}
