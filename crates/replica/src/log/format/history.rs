//! The running digest of a log, and the MAC that authenticates the whole log.
//!
//! Each durable write to the Raft log is a *batch* of records, and ends with a MAC of the digest so
//! far. So the MAC of the last batch detects any change to an earlier batch. A node learns the MAC
//! key only after it has opened the log, and `LogEnd` keeps the values for the later check.

use conclave_crypto::{Key, sha256};

use super::sector::BatchNumber;
use crate::disk::{MacTag, log_mac};

/// A chained SHA-256 over the records of all batches so far. Any difference between two logs
/// changes the digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryDigest(pub(crate) [u8; 32]);

impl HistoryDigest {
    /// The digest after one more batch, whose records are given in two parts.
    pub(crate) fn with_batch(self, batch: BatchNumber, records: [&[u8]; 2]) -> Self {
        Self(sha256(&[&self.0, &batch.0.to_be_bytes(), records[0], records[1]]))
    }
}

/// The digest and the MAC at the end of a log when the log was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub(crate) history: HistoryDigest,
    /// The MAC in the last batch.
    pub(crate) tag: Option<MacTag>,
    pub(crate) is_blank: bool,
}

impl LogEnd {
    /// Whether the log has never contained anything.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_blank
    }

    /// Whether the whole log was written under `key`. A log without a MAC fails even if it is
    /// blank, because an attacker may have deleted the real log.
    pub(crate) fn is_authentic(&self, key: &Key) -> bool {
        self.tag == Some(log_mac(key, &self.history.0))
    }
}
