//! Deletes old backups, and the objects that no backup needs any more.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::time::Duration;

use crate::create::CreatedBackup;
use crate::error::{BackupError, Defect};
use crate::local::PARTIAL;
use crate::manifest::Manifest;
use crate::repository::{Repository, manifest_object};
use crate::storage::blocking;
use crate::verify::{VerifiedSegments, read_segment};

/// An object without a manifest may belong to a running backup, until the object has this age.
const ORPHAN_AGE: Duration = Duration::from_secs(2 * 24 * 3_600);

impl Repository {
    /// Keeps `new` and the newest other valid backups, `keep` in total. Returns the deleted ids.
    ///
    /// Damaged or planted backups do not count, so they cannot displace valid backups. Backups of
    /// another cluster stay, and so do backups of a history that a restore has abandoned.
    ///
    /// # Errors
    /// If the store fails, or a manifest is unreadable. The remaining backups are complete.
    pub async fn prune(
        &self,
        new: &CreatedBackup,
        keep: NonZero<usize>,
    ) -> Result<Vec<String>, BackupError> {
        let new = &new.manifest;
        let mut verified = VerifiedSegments::from_iter(new.segments.iter().cloned());
        let mut needed = BTreeSet::from_iter(new.objects());
        let (mut kept, mut expired, mut released) = (1, Vec::new(), BTreeSet::new());
        for id in self.ids().await?.into_iter().rev().filter(|id| *id != new.id) {
            let signed = match self.manifest(&id).await {
                Ok(signed) => signed,
                // Such a manifest may be valid, and may need any object.
                Err(defect @ (Defect::Unreadable { .. } | Defect::Format(_))) => {
                    return Err(self.location.failed("delete old backups in", defect.of(&id)));
                }
                Err(_) => continue,
            };
            if let Ok(old) = signed.authenticate(new.domain) {
                if kept < keep.get() {
                    kept += usize::from(self.verify_hashes(old, &mut verified).await.is_ok());
                } else if self.extends(new, old).await? {
                    released.extend(old.objects());
                    expired.push(id);
                    continue;
                }
            }
            needed.extend(signed.unauthenticated().objects());
        }
        let objects = [self.list("snapshots").await?, self.list("audit").await?].concat();
        for id in &expired {
            self.delete(&manifest_object(id)).await?;
        }
        for (object, changed) in objects {
            let is_orphan =
                changed.elapsed().is_ok_and(|age| age > ORPHAN_AGE) && is_own_name(&object);
            if !needed.contains(&object) && (released.contains(&object) || is_orphan) {
                self.delete(&object).await?;
            }
        }
        Ok(expired)
    }

    /// Whether the audit log of `new` continues the audit log of `old`. Also true if `old` ends in
    /// the archived part of the log.
    async fn extends(&self, new: &Manifest, old: &Manifest) -> Result<bool, BackupError> {
        let last = old.checkpoint.size.saturating_sub(1);
        let Some(segment) = new.segments.iter().find(|it| it.entries.contains(&last)) else {
            return Ok(last < new.checkpoint.size);
        };
        let (file, mut is_found) = (self.segment_file(new, segment).await?, false);
        let (domain, segment, head) = (new.domain.0, segment.clone(), old.checkpoint.head);
        Ok(blocking(move || {
            let read = read_segment(domain, &segment, &file, |it| is_found |= it.hash == head);
            read.is_ok() && is_found
        })
        .await)
    }
}

/// Whether the name has a hash and one of our extensions. Other files are not ours to delete.
fn is_own_name(object: &str) -> bool {
    let Some((stem, extension)) = object.split_once('.') else { return false };
    let hash = stem.rsplit(['/', '-']).next().unwrap_or_default();
    (matches!(extension, "snap" | "seg") || extension.ends_with(PARTIAL))
        && hex::decode(hash).is_ok_and(|hash| hash.len() == 32)
}
