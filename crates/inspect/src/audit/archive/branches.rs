//! The files of other histories. A restore continues the log from an earlier entry, so the archive
//! then has two signed *branches* with the same indexes. Without a restore, a branch reveals that
//! somebody has truncated the log.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use conclave_audit::action::AuditAction;
use conclave_audit::archive::{
    ENTRIES_FOLDER, FileFacts, FileName, HOUR_MS, SUMMARIES_FOLDER, Summary, day_folder,
};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::parameters::parameter;
use conclave_audit::{Checkpoint, Expectation, Hash, Head, VerifierKey};
use conclave_proto::audit::Outcome;
use futures::stream::{self, StreamExt, TryStreamExt};

use super::reader::{Archive, PARALLEL_READS};
use crate::error::InspectError;

/// Consecutive files whose entries the verified history lacks.
#[derive(Debug)]
pub struct Branch {
    /// The first of these entries may be common to both histories.
    pub entries: Range<u64>,
    /// The first file.
    pub path: String,
    /// Whether the given audit key has signed that file.
    pub is_signed: bool,
    /// Whether a recovery in the verified history can have left the branch behind.
    pub is_explained: bool,
}

/// A fold over the verified history, which crosses off the files that belong to it.
pub struct BranchFinder {
    /// By the size and the hash of the chain at the file's end.
    files: BTreeMap<(u64, Hash), (FileName, String)>,
    /// The time of each recovery, and the size of the log from which it has continued.
    recoveries: Vec<(u64, u64)>,
}

impl BranchFinder {
    /// Lists the files. Call it before reading the history, so that the history covers them all.
    pub async fn list(archive: &Archive) -> Result<Self, InspectError> {
        let days = stream::iter(archive.files.list_days(ENTRIES_FOLDER).await?);
        let listings = days.map(|day| async move { archive.files.list_files(&day).await });
        let mut files = BTreeMap::new();
        for path in listings.buffered(PARALLEL_READS).try_concat().await? {
            files.extend(
                FileName::parse(&path).map(|name| ((name.entries.end, name.hash), (name, path))),
            );
        }
        Ok(Self { files, recoveries: Vec::new() })
    }

    /// Takes an entry of the verified history.
    pub fn push(&mut self, DecryptedEntry { index, data, entry, hash, .. }: &DecryptedEntry) {
        self.files.remove(&(index.saturating_add(1), *hash));
        if AuditAction::of(entry) == Some(AuditAction::RecoverDomain)
            && entry.outcome() == Outcome::Success
        {
            let size = parameter(entry, "sourceAuditSize").and_then(|size| size.parse().ok());
            self.recoveries.extend(size.map(|size| (data.time_ms, size)));
        }
    }

    /// Crosses off the file after `end`, which a leader writes before its summary, and returns its
    /// path. Fails unless the audit key has signed it, or a replaced key would pass for ever.
    pub async fn take_successor(
        &mut self,
        archive: &Archive,
        end: &Head,
    ) -> Result<Option<String>, InspectError> {
        let successors = self.files.values().filter(|(name, _)| name.hash_before == end.hash);
        let paths = Vec::from_iter(successors.map(|(_, path)| path.clone()));
        self.files.retain(|_, (_, path)| !paths.contains(path));
        for path in &paths {
            let facts = FileFacts::verify(&archive.files.read(path).await?.unwrap_or_default());
            if facts.is_ok_and(|it| {
                it.header.start == *end && Checkpoint::verify(&it.checkpoint, &archive.key).is_ok()
            }) {
                return Ok(Some(path.clone()));
            }
        }
        paths.first().map_or(Ok(None), |path| {
            Err(InspectError::Unproven(format!(
                "the archive goes on after {} entries in {path:?}, which is damaged or not signed with the given audit key. If the key was replaced, get the new one from the share holders",
                end.size
            )))
        })
    }

    /// The branches that end after the entry `first`, with which the verified history has begun.
    pub async fn finish(self, archive: &Archive, first: u64) -> Result<Vec<Branch>, InspectError> {
        let mut branches = Vec::<Branch>::new();
        let mut by_last_hash = HashMap::new();
        for (name, path) in self.files.into_values().filter(|(name, _)| name.entries.end > first) {
            let mut position = by_last_hash.get(&name.hash_before).copied();
            // Anybody can plant an unsigned file, so it must not hide a signed one behind it.
            if position.is_none_or(|at: usize| !branches[at].is_signed) {
                let stored = archive.files.read(&path).await?.unwrap_or_default();
                let facts = FileFacts::verify(&stored).ok().filter(|it| {
                    it.end.hash == name.hash && name.entries == (it.header.start.size..it.end.size)
                });
                let signed =
                    facts.and_then(|it| Checkpoint::verify(&it.checkpoint, &archive.key).ok());
                let explains = |(time_ms, size): &(u64, u64)| {
                    name.entries.contains(size)
                        || signed.as_ref().is_some_and(|it| it.time_ms <= *time_ms)
                };
                // The recovery may also lie before the verified part.
                let is_explained =
                    self.recoveries.iter().any(explains) || name.entries.start < first;
                if signed.is_some() || position.is_none() {
                    position = None;
                    branches.push(Branch {
                        entries: name.entries.clone(),
                        path,
                        is_signed: signed.is_some(),
                        is_explained,
                    });
                }
            }
            let position = position.unwrap_or(branches.len() - 1);
            branches[position].entries.end = name.entries.end;
            by_last_hash.insert(name.hash, position);
        }
        Ok(branches)
    }
}

impl Archive {
    /// Gives `visit` the summaries that continue the log from `point` on, in every history, each
    /// after its predecessor. `point` has a chain hash, and is from `time_ms`. `key` is the audit key of
    /// that time, and counts beside the archive's own key.
    pub async fn visit_later_summaries(
        &self,
        point: &Expectation,
        time_ms: u64,
        key: &VerifierKey,
        mut visit: impl FnMut(&Summary),
    ) -> Result<(), InspectError> {
        let keys = [key.clone(), self.key.clone()];
        let first_day = day_folder(SUMMARIES_FOLDER, time_ms.saturating_sub(HOUR_MS));
        let days = self.files.list_days(SUMMARIES_FOLDER).await?;
        if days.is_empty() {
            return Err(InspectError::NotDone(format!("{} has no summaries", self.files)));
        }
        let mut reached = HashSet::from([point.hash]);
        for day in days.iter().filter(|day| **day >= first_day) {
            let mut summaries = self.signed_summaries(day, &keys).await?;
            while let Some(summary) = summaries.try_next().await? {
                let mut continues = reached.contains(&summary.file.header.start.hash);
                if !continues && summary.link.entries.contains(&point.size) {
                    self.visit_entries(&summary, |_, entry| continues |= entry.hash == point.hash)
                        .await?;
                }
                if continues && reached.insert(summary.file.end.hash) {
                    visit(&summary);
                }
            }
        }
        Ok(())
    }
}
