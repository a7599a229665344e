//! The epochs of the domain key, which can be read without a keyring.
//!
//! The *domain key* encrypts the replicated records. Each rotation adds a version of the key,
//! called an *epoch*. The keys are wrapped, but the epoch numbers are stored in the clear.

use std::collections::BTreeSet;

use conclave_proto::record;
use conclave_store::{Kind, ReadError, RecordId, View, public};

pub(super) const DOMAIN_KEYS: RecordId = RecordId::singleton(Kind::DomainKeys);

/// The public part of the domain-keys record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainKeyEpochs {
    /// The epoch that encrypts new data.
    pub current: u32,
    /// The epochs that only decrypt, in ascending order.
    pub older: Vec<u32>,
    /// The start of the current epoch, in milliseconds of cluster time. 0 for the first epoch.
    pub since_ms: u64,
}

impl DomainKeyEpochs {
    /// Reads the epochs from `view`. Returns `None` if the record does not exist.
    ///
    /// # Errors
    /// [`ReadError`] if the record is unreadable.
    pub fn read(view: &dyn View) -> Result<Option<Self>, ReadError> {
        Ok(public::DOMAIN_KEYS.read(view)?.map(|record| Self::from_record(&record)))
    }

    pub(super) fn from_record(record: &record::DomainKeys) -> Self {
        let current = record.current;
        let older: BTreeSet<u32> =
            record.wraps.iter().map(|wrap| wrap.epoch).filter(|&epoch| epoch != current).collect();
        Self { current, older: older.into_iter().collect(), since_ms: record.since_ms }
    }
}
