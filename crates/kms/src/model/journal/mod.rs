//! The *key journal*: copies of the changes since the last backup, in the backup repository. A
//! restore replays them on top of its backup. This module has the part that concerns key material.
//!
//! The leader copies every change into a journal *object*, and reads the object back: the change is
//! *saved*. Material that is unusable until then has a *marker*, a record that the txn writes with
//! the key, and that the leader deletes after the save. Where no replay reaches a saved key, a
//! restore merges it into the backup's key.
//!
//! Below the feature level of continuous backup, the leader copies only marked keys. So while the
//! journal is on, all new material and every change of a stored key get a marker there.

use conclave_proto::record;

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::journal::JournalRefusal;

/// What happens to new key material.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum JournalMode {
    /// Only the next backup saves it.
    #[default]
    Off,
    /// The leader saves it, and nothing waits.
    Follow,
    /// Generated material is unusable until the leader has saved it.
    Require,
}

/// The checked form of `record::JournalSettings`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JournalSettings {
    /// The present mode.
    pub mode: JournalMode,
    /// How often the journal was turned on or moved. Only a backup with this count has all keys that
    /// lack a marker.
    pub starts: u64,
}

/// What a backup must know of a version, so that the version's ciphertexts decrypt.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeldVersion {
    /// The number in ciphertexts. 0 for pending imported material, which may never get one.
    pub(crate) number: u32,
    pub(crate) id: Vec<u8>,
    pub(crate) valid_to_ms: Option<u64>,
}

impl JournalMode {
    /// All modes, from the lowest to the highest.
    pub const ALL: [Self; 3] = [Self::Off, Self::Follow, Self::Require];

    /// The name in requests and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Follow => "follow",
            Self::Require => "require",
        }
    }

    /// The inverse of [`Self::name`].
    ///
    /// # Errors
    /// If no mode has this name.
    pub fn parse(name: &str) -> Result<Self, Refusal> {
        let mode = Self::ALL.into_iter().find(|mode| mode.name() == name);
        mode.ok_or_else(|| JournalRefusal::UnknownMode { given: truncated(name) }.into())
    }

    /// The stored form.
    pub fn to_proto(self) -> record::JournalMode {
        match self {
            Self::Off => record::JournalMode::Off,
            Self::Follow => record::JournalMode::Follow,
            Self::Require => record::JournalMode::Require,
        }
    }
}

impl JournalSettings {
    /// Returns `None` for a mode of a newer version.
    pub(crate) fn parse(stored: record::JournalSettings) -> Option<Self> {
        let mode = JournalMode::ALL.into_iter().find(|it| it.to_proto() as i32 == stored.mode)?;
        Some(Self { mode, starts: stored.starts })
    }

    pub(crate) fn with_mode(self, mode: JournalMode) -> Self {
        let is_start = self.mode == JournalMode::Off && mode != JournalMode::Off;
        Self { mode, starts: self.starts + u64::from(is_start) }
    }

    pub(crate) fn to_record(self) -> record::JournalSettings {
        record::JournalSettings { mode: self.mode.to_proto() as i32, starts: self.starts }
    }
}
