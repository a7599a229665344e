//! Deletes old backups, and the objects that no backup needs any more.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::time::{Duration, SystemTime};

use crate::create::CreatedBackup;
use crate::error::BackupError;
use crate::repository::{Repository, manifest_object};

/// An object without a manifest may belong to a running backup, until the object has this age.
const ORPHAN_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);

impl Repository {
    /// Keeps `new` and the newest other backups, `keep` in total. Returns the deleted ids.
    ///
    /// Only a manifest that the domain has signed counts, so planted files cannot displace real
    /// backups. Other manifests are never deleted.
    ///
    /// # Errors
    /// If the store fails. The remaining backups are complete.
    pub async fn prune(
        &self,
        new: &CreatedBackup,
        keep: NonZero<usize>,
    ) -> Result<Vec<String>, BackupError> {
        let new = &new.manifest;
        let mut needed: BTreeSet<String> = new.objects().collect();
        let (mut expired, mut released) = (Vec::new(), BTreeSet::new());
        let (mut kept, mut is_all_read) = (1, true);
        for id in self.ids().await?.into_iter().rev().filter(|id| *id != new.id) {
            let Ok(signed) = self.manifest(&id).await else {
                is_all_read = false;
                continue;
            };
            let is_own = signed.authenticate(new.domain).is_ok();
            if is_own && kept >= keep.get() {
                released.extend(signed.unauthenticated().objects());
                expired.push(id);
            } else {
                needed.extend(signed.unauthenticated().objects());
                kept += usize::from(is_own);
            }
        }
        for id in &expired {
            self.delete(&manifest_object(id)).await?;
        }
        // A manifest that is unreadable now may need any object.
        if !is_all_read {
            return Ok(expired);
        }
        for meta in [self.list("snapshots").await?, self.list("audit").await?].concat() {
            let object = meta.location.as_ref();
            let age = SystemTime::from(meta.last_modified).elapsed().unwrap_or_default();
            let is_orphan = age > ORPHAN_AGE && is_object_name(object);
            if !needed.contains(object) && (released.contains(object) || is_orphan) {
                self.delete(object).await?;
            }
        }
        Ok(expired)
    }
}

/// Whether the name ends in a hash and one of our extensions. Other files are not ours to delete.
fn is_object_name(object: &str) -> bool {
    let stem = object.strip_suffix(".snap").or(object.strip_suffix(".seg"));
    let hash = stem.and_then(|stem| stem.rsplit(['/', '-']).next());
    hash.is_some_and(|hash| hash.len() == 64 && hex::decode(hash).is_ok())
}
