//! `conclave standby lost-changes`: the audit entries that only a disk of the old group has. The
//! disk is only read.

use std::path::Path;

use conclave_proto::audit::{ChainEntry, Entry};
use conclave_proto::record::RecoveryPoint;
use conclave_replica::recovery::{self, INDEX_GAP};
use conclave_seal::Keyring;
use zeroize::Zeroizing;

use crate::recovery::error::RecoverError;
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput, SourceSummary};

/// A locked and authenticated data directory.
pub struct OldDisk {
    opened: OpenedSource,
    keyring: Keyring,
}

/// How well a list of lost entries fits the truth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The disk continues the history from which the domain was recovered.
    Exact,
    /// The list has all entries after this log index. The recovered domain may have some of them.
    AfterIndex(u64),
    /// Like `AfterIndex`, but the first of these entries may be archived, or were never fetched.
    Archived(u64),
}

impl OldDisk {
    /// Opens the data directory of a stopped node with k operator shares.
    ///
    /// # Errors
    /// If the directory is in use or damaged, or if the shares do not authenticate the disk.
    pub async fn open(
        data_dir: &Path,
        operator_shares: &[Zeroizing<String>],
    ) -> Result<Self, RecoverError> {
        let locked = LockedSource::open(&RecoveryInput::DataDir(data_dir.to_owned()))?;
        let contents = locked.read(false).await?;
        let opened = locked.authenticate(contents, operator_shares)?;
        Ok(Self { keyring: opened.keyring()?, opened })
    }

    /// The contents of the disk.
    pub fn summary(&self) -> &SourceSummary {
        &self.opened.summary
    }

    /// Gives `take` the entries after the source of the recovery at `point`, each with its log index.
    ///
    /// # Errors
    /// If the disk is not of the group that the recovery has replaced, or its audit log is damaged.
    pub async fn read_lost(
        &self,
        point: &RecoveryPoint,
        mut take: impl FnMut(u64, &Entry),
    ) -> Result<Coverage, RecoverError> {
        let SourceSummary { domain_id, last_index, .. } = self.summary();
        if point.domain_id != domain_id {
            return Err(RecoverError::OtherDomain);
        }
        // Each recovery moves the log index ahead by the gap.
        if *last_index >= point.committed_index.saturating_add(INDEX_GAP) {
            return Err(RecoverError::DiskAfterRecovery);
        }
        if last_index.saturating_add(INDEX_GAP) <= point.committed_index {
            return Err(RecoverError::DiskBeforeEarlierRecovery);
        }
        let mut is_continued = false;
        let is_lost = |entry: &ChainEntry| {
            let is_after_point = is_continued;
            is_continued |= entry.index + 1 == point.audit_size && entry.hash == point.audit_head;
            is_after_point
        };
        self.read(is_lost, &mut take).await?;
        match is_continued {
            true => Ok(Coverage::Exact),
            // The disk is older than the source, or a leader has replaced the source's last entries.
            false => self.read_after(point.committed_index, take).await,
        }
    }

    /// Gives `take` the entries after the Raft log entry `log_index`.
    ///
    /// # Errors
    /// If the audit log is damaged.
    pub async fn read_after(
        &self,
        log_index: u64,
        take: impl FnMut(u64, &Entry),
    ) -> Result<Coverage, RecoverError> {
        let mut has_beginning = false;
        let is_lost = |entry: &ChainEntry| {
            has_beginning |= entry.index == 0 || entry.log_index <= log_index;
            entry.log_index > log_index
        };
        self.read(is_lost, take).await?;
        Ok(match has_beginning {
            true => Coverage::AfterIndex(log_index),
            false => Coverage::Archived(log_index),
        })
    }

    async fn read(
        &self,
        mut is_wanted: impl FnMut(&ChainEntry) -> bool,
        mut take: impl FnMut(u64, &Entry),
    ) -> Result<(), RecoverError> {
        let mut unreadable = None;
        let decrypt = |chain_entry: &ChainEntry| {
            if !is_wanted(chain_entry) {
                return;
            }
            match chain_entry.entry.as_ref().map(|entry| self.keyring.decrypt_entry(entry)) {
                Some(Ok(decrypted)) => take(chain_entry.log_index, &decrypted.entry),
                _ => unreadable = unreadable.or(Some(chain_entry.index)),
            }
        };
        recovery::read_history(&self.opened.locked.source, &self.opened.contents, decrypt).await?;
        unreadable.map_or(Ok(()), |index| Err(RecoverError::UnreadableEntry(index)))
    }
}
