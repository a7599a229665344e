//! What a log adds up to, and whether this node wrote all of it.

use conclave_crypto::{Key, sha256};

use super::sector::BatchNumber;
use crate::disk_mac::{Tag, log_tag};

/// A SHA-256 over the records of all batches so far. Two logs that differ anywhere have different histories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct History(pub(super) [u8; 32]);

impl History {
    /// The history after one more batch, with these records in two parts.
    pub(super) fn with(self, batch: BatchNumber, records: [&[u8]; 2]) -> Self {
        Self(sha256(&[&self.0, &batch.0.to_be_bytes(), records[0], records[1]]))
    }
}

/// The end of a log as it was found at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    pub(super) history: History,
    /// Of the last batch.
    pub(super) tag: Option<Tag>,
    /// The log never held anything.
    pub(super) is_blank: bool,
}

impl Ending {
    /// Whether the log never held anything.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_blank
    }

    /// Whether the log was written under `key`, to its end. A log without a code was not, even if the log is blank:
    /// somebody may have deleted the log.
    pub(crate) fn is_under(&self, key: &Key) -> bool {
        self.tag == Some(log_tag(key, &self.history.0))
    }
}
