//! The state of a domain that a plan begins with.

use std::collections::BTreeMap;

use conclave_crypto::Key;
use conclave_seal::membership::{LastRecovery, Roster};
use conclave_seal::{DomainId, EpochNumber, Keyring};
use conclave_store::MemoryStore;

use crate::error::PlanError;

/// A backup or a disk that the operator shares have opened.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The first id of the domain.
    pub domain: DomainId,
    /// The records after the last log entry.
    pub records: &'a MemoryStore,
    /// The valid root keys, oldest first.
    pub roots: &'a [(EpochNumber, Key)],
    /// The index of the last log entry.
    pub last_index: u64,
    /// The last log index that is known to be committed.
    pub committed_index: u64,
    /// The checksum of the records after each later entry.
    pub uncertain_checksums: &'a BTreeMap<u64, u64>,
    /// The cluster time of the last entry.
    pub time_ms: u64,
    /// Whether the source is a node's disk, which no repository has.
    pub is_disk: bool,
}

impl Source<'_> {
    /// The keys in the records.
    ///
    /// # Errors
    /// If no root key opens them.
    pub fn keyring(&self) -> Result<Keyring, PlanError> {
        let mut keyrings =
            self.roots.iter().rev().map(|(_, root)| Keyring::open(root, self.records));
        keyrings.find_map(Result::ok).ok_or(PlanError::NoRoot)
    }

    /// The recovery that began the history of the source.
    pub(crate) fn history(&self) -> Result<LastRecovery, PlanError> {
        let roster = Roster::read(self.records)?;
        Ok(roster.ok_or(PlanError::NotInitialized("readable members"))?.last_recovery())
    }

    /// The id of the current identity key.
    pub(crate) fn identity(&self) -> Result<DomainId, PlanError> {
        Ok(self.keyring()?.identity_key().keys().domain())
    }
}
