//! The running digest of a log, and the MAC that authenticates the whole log.
//!
//! Each durable write to the Raft log is a *batch* of records, and ends with a MAC of the digest so
//! far. So the MAC of the last batch detects any change to an earlier batch. A node learns the MAC
//! key only after it has opened the log, and `LogEnd` keeps the values for the later check.

use conclave_crypto::{Key, blake3, sha256};
use conclave_proto::Feature;

use super::sector::BatchNumber;
use crate::disk::{MacTag, log_mac};
use crate::types::Entry;

/// The hash that adds one batch to the digest. The kind of the batch's MAC record names it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BatchHash {
    #[default]
    Sha256,
    Blake3,
}

impl BatchHash {
    /// The fastest hash for a batch with `entry`. Every version that can apply the entry knows that
    /// hash, so a node can be downgraded for as long as its entries allow.
    pub(crate) fn allowed_by(entry: &Entry) -> Self {
        let level = entry.payload.command.as_ref().map_or(0, |command| command.feature_level());
        if Feature::Blake3Log.is_in(level) { Self::Blake3 } else { Self::Sha256 }
    }
}

/// A chained hash over the records of all batches so far. Any difference between two logs
/// changes the digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryDigest(pub(crate) [u8; 32]);

impl HistoryDigest {
    /// The digest after one more batch, whose records are given in two parts.
    pub(crate) fn with_batch(
        self,
        batch: BatchNumber,
        records: [&[u8]; 2],
        hash: BatchHash,
    ) -> Self {
        let number = batch.0.to_be_bytes();
        Self(match hash {
            BatchHash::Sha256 => sha256(&[&self.0, &number, records[0], records[1]]),
            BatchHash::Blake3 => blake3(&[records[0], records[1], &self.0, &number]),
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::format::record::encode_tag;

    #[test]
    fn golden_history_digests() {
        let golden = |hash| {
            let digest = HistoryDigest([1; 32]);
            let digest = digest.with_batch(BatchNumber(2), [b"prologue", b"records"], hash);
            let mut mac_record = Vec::new();
            encode_tag(&[0; 32], hash, &mut mac_record);
            (mac_record[0], hex::encode(digest.0))
        };
        let sha256 = "597041b2320b3874bd066ae2823a01fb88ab80ba04973a5c1dd5ee34020ee4b7";
        let blake3 = "e2b682e1b435ae6e33f75fc34e0a1b11e79bc803f7bf44ed8c222d0fdba8145f";
        assert_eq!(golden(BatchHash::Sha256), (7, sha256.to_owned()));
        assert_eq!(golden(BatchHash::Blake3), (8, blake3.to_owned()));
    }
}
