//! Decides which audit segments of earlier backups a new backup reads again.
//!
//! Each segment has its own moment in a cycle of 30 days, and a backup rereads those whose moment
//! has passed since the previous backup. This *scrub* needs no state, so it continues across
//! restarts, nodes and commands.

use std::collections::HashSet;

use conclave_archive::listing::Class;
use conclave_pki::domain::DomainId;

use crate::error::BackupError;
use crate::manifest::{Manifest, Segment};
use crate::repository::{Repository, class_of};
use crate::root::Root;

const SCRUB_CYCLE_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// What a new backup does with the audit segments that the repository has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedSegments {
    /// Verifies and repairs all of them.
    Reread,
    /// Verifies the newest one and those whose turn has come, and after a find all others.
    Scrub,
    /// Relies on an earlier backup's verification, because keys must be saved quickly.
    Trust,
}

impl Repository {
    /// The numbers of the segments of `new` that need no reading.
    pub(crate) async fn find_trusted_segments(
        &self,
        new: &Manifest,
        domain: DomainId,
        shared: SharedSegments,
    ) -> HashSet<u64> {
        if shared == SharedSegments::Reread {
            return HashSet::new();
        }
        let listed = self.list_segments().await;
        let mut trusted: Vec<&Segment> =
            new.segments.iter().filter(|it| listed.contains(&it.object())).collect();
        if shared == SharedSegments::Scrub {
            let Some(previous) = self.find_last_scrub(new, domain).await else {
                return HashSet::new();
            };
            let verified: HashSet<&Segment> = previous.segments.iter().collect();
            trusted.retain(|segment| verified.contains(segment));
            trusted.pop();
            trusted.retain(|it| {
                !is_due(it.number, previous.checkpoint.time_ms, new.checkpoint.time_ms)
            });
        }
        trusted.iter().map(|segment| segment.number).collect()
    }

    /// Verifies the files that only this backup has, and that the shared segments exist.
    ///
    /// # Errors
    /// [`BackupError::Invalid`] with the first defect.
    pub async fn verify_own_files(
        &self,
        manifest: &Manifest,
        listed: &HashSet<String>,
    ) -> Result<(), BackupError> {
        self.copy_snapshot(manifest, None).await?;
        if let Some(newest) = manifest.segments.last() {
            self.segment_file(manifest, newest).await?;
        }
        self.require_objects(manifest, listed).await
    }

    /// The paths of the readable segments. Empty if the listing fails, because credentials without
    /// the right to list must still work; callers then ask for each file.
    pub async fn list_segments(&self) -> HashSet<String> {
        let listed = self.list(Root::Given, "audit").await.unwrap_or_default();
        listed.into_iter().filter(|it| class_of(it) == Class::Ours).map(|it| it.path).collect()
    }

    pub(crate) async fn require_objects(
        &self,
        manifest: &Manifest,
        listed: &HashSet<String>,
    ) -> Result<(), BackupError> {
        for object in manifest.objects() {
            if !listed.contains(&object) {
                self.reader(&object).await.map_err(|defect| defect.of(&manifest.id))?;
            }
        }
        Ok(())
    }

    /// The newest earlier backup that has done its part of the scrub. Without one, all is reread.
    async fn find_last_scrub(&self, new: &Manifest, domain: DomainId) -> Option<Manifest> {
        for (id, root) in self.list_manifests(&[Root::Given]).await.ok()?.into_iter().rev() {
            // The first id of the domain also accepts the backups from before new operator shares.
            if let Ok(signed) = self.manifest_under(root, &id).await
                && let Ok(old) =
                    signed.authenticate(domain).or_else(|_| signed.authenticate(new.domain))
                && !old.heals
                && old.checkpoint.time_ms <= new.checkpoint.time_ms
            {
                return Some(old.clone());
            }
        }
        None
    }
}

/// Whether the moment of segment `number` lies after `since_ms`, and no later than `now_ms`.
fn is_due(number: u64, since_ms: u64, now_ms: u64) -> bool {
    // Multiples of the golden ratio spread any run of numbers evenly over the cycle.
    let fraction = u128::from(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let cycle = u128::from(SCRUB_CYCLE_MS);
    let round = |time_ms| (u128::from(time_ms) + ((fraction * cycle) >> 64)) / cycle;
    round(since_ms) != round(now_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backups_of_a_cycle_share_the_segments_evenly_and_read_each_once() {
        let time_of = |backup: u64| 1_800_000_000_000 + backup * SCRUB_CYCLE_MS / 120;
        let mut read = Vec::new();
        for backup in 0..120 {
            let due = Vec::from_iter(
                (500..1_700).filter(|it| is_due(*it, time_of(backup), time_of(backup + 1))),
            );
            assert!((7..=13).contains(&due.len()), "{due:?}");
            read.extend(due);
        }
        read.sort_unstable();
        assert_eq!(read, Vec::from_iter(500..1_700));
    }
}
