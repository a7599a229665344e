//! Deletes old backups, and the objects that no backup needs any more.

mod rules;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::{Duration, SystemTime};

use conclave_archive::listing::{Form, PARTIAL, StoredObject};
use futures::future::join_all;

pub use self::rules::{BackupFacts, Fate, Keep, Question, Retention};
use crate::create::CreatedBackup;
use crate::error::{BackupError, Defect};
use crate::journal::{JOURNAL_FOLDER, JournalCoverage};
use crate::manifest::{Manifest, SignedManifest};
use crate::repository::{Repository, manifest_object};
use crate::root::Root;
use crate::storage::blocking;
use crate::verify::read_segment;

/// An object without a manifest may belong to a running backup, until the object has this age.
const ORPHAN_AGE: Duration = Duration::from_secs(2 * 24 * 3_600);

/// The key journal may release thousands of objects at once.
const CONCURRENT_DELETIONS: usize = 16;

const VERB: &str = "delete old backups in";

/// The outcome of [`Repository::prune`].
#[derive(Debug, Default)]
pub struct Pruned {
    /// The ids of the deleted backups, newest first.
    pub deleted: Vec<String>,
    /// The ids of the backups that stay however old they are, each with the reason.
    pub kept: Vec<(String, &'static str)>,
    /// Whether the bucket has versioning or Object Lock. Deleted backups then stay as old versions.
    pub keeps_versions: bool,
}

/// The decision about each manifest. A manifest is named by its id and its root.
#[derive(Default)]
struct RetentionPlan {
    /// The manifests to delete, newest first.
    expired: Vec<(String, Root)>,
    /// See [`Pruned::kept`].
    kept: Vec<(String, &'static str)>,
    /// All other manifests that were read.
    staying: BTreeSet<(String, Root)>,
    /// The objects of the expired manifests.
    released: BTreeSet<String>,
    /// The objects of the staying manifests.
    needed: BTreeSet<String>,
}

impl Repository {
    /// Keeps `new` and the newest other valid backups, `keep` in total.
    ///
    /// Damaged, planted and healing backups do not count, so they cannot displace valid backups. Backups of
    /// another cluster, and backups that `new` does not continue, stay and do not count either.
    /// An object of the key journal goes once every remaining backup of the domain covers it. A
    /// backup stays while it opens objects of another history that `new` does not cover.
    ///
    /// # Errors
    /// If the store fails or refuses a deletion, or a manifest is unreadable. The remaining backups
    /// are complete. If a later history has a backup here, nothing is deleted.
    pub async fn prune(
        &self,
        new: &CreatedBackup,
        keep: impl Into<Keep>,
    ) -> Result<Pruned, BackupError> {
        let catalog = self.catalog().await?;
        if let Some(later) = catalog.get(&new.manifest.id).and_then(|it| it.superseded_by.clone()) {
            return Err(BackupError::Superseded { location: self.location.to_string(), later });
        }
        let roots = self.roots().await?;
        let others =
            self.outline_journal(new.manifest.domain, &Retention::own_objects(new)).await?;
        let retention = Retention::new(new, &catalog, keep, others);
        let mut retention = retention.map_err(|problem| self.location.failed(VERB, problem))?;
        let RetentionPlan { expired, kept, staying, released, mut needed } =
            self.plan_retention(roots, &new.manifest, &mut retention).await?;
        let mut objects = Vec::new();
        for &root in roots {
            objects.extend(self.list(root, "snapshots").await?);
            objects.extend(self.list(root, "audit").await?);
        }
        objects.extend(self.list(Root::Given, JOURNAL_FOLDER).await?);
        let (mut deleted, mut refusals) = (Vec::new(), Vec::new());
        for (id, root) in expired {
            let object = manifest_object(root, &id);
            let outcome = self.storage.delete(&object).await;
            if self.check_deletion(object, outcome, &mut refusals)? {
                deleted.push(id);
            }
        }
        deleted.dedup();
        // A lock may have kept a manifest, and another writer may have added a manifest.
        for (id, root) in self.list_manifests(roots).await? {
            if !staying.contains(&(id.clone(), root))
                && let Some(signed) = self.usable_manifest(root, &id).await?
            {
                needed.extend(signed.unauthenticated().objects());
                retention.keep_objects_for(&signed);
            }
        }
        let covered = self.find_released(&new.manifest, &retention).await?;
        // The store has dated the objects, and its clock may be far behind this machine's.
        let snapshot = new.manifest.snapshot_object();
        let stored_at = objects.iter().find(|it| it.path == snapshot).map(|it| it.changed);
        let orphans_end =
            stored_at.and_then(|at| at.min(SystemTime::now()).checked_sub(ORPHAN_AGE));
        let mut unneeded = Vec::new();
        for StoredObject { path: object, changed, form } in objects {
            let is_orphan = orphans_end.is_some_and(|end| changed < end) && is_own_name(&object);
            let is_released = released.contains(&object) || covered.contains(&object);
            if form != Form::Link && !needed.contains(&object) && (is_released || is_orphan) {
                unneeded.push(object);
            }
        }
        for chunk in unneeded.chunks(CONCURRENT_DELETIONS) {
            let mut deletions = Vec::new();
            for object in chunk {
                deletions.push(self.storage.delete(object));
            }
            for (object, outcome) in chunk.iter().zip(join_all(deletions).await) {
                self.check_deletion(object.clone(), outcome, &mut refusals)?;
            }
        }
        let Some((object, error)) = refusals.first() else {
            return Ok(Pruned { deleted, kept, keeps_versions: self.storage.keeps_versions() });
        };
        let done = if deleted.is_empty() { "none".to_owned() } else { deleted.join(", ") };
        let count = refusals.len();
        let reason =
            format!("deleted backups: {done}; refused deletions: {count}, first {object}: {error}");
        Err(self.location.failed(VERB, reason))
    }

    async fn plan_retention(
        &self,
        roots: &[Root],
        new: &Manifest,
        retention: &mut Retention<'_>,
    ) -> Result<RetentionPlan, BackupError> {
        let listed = self.list_segments().await;
        let mut plan = RetentionPlan::default();
        plan.staying.insert((new.id.clone(), Root::Given));
        plan.needed.extend(new.objects());
        for (id, root) in self.list_manifests(roots).await?.into_iter().rev() {
            if plan.staying.contains(&(id.clone(), root)) {
                continue;
            }
            let Some(signed) = self.usable_manifest(root, &id).await? else { continue };
            let old = signed.unauthenticated();
            let mut facts = BackupFacts::default();
            let fate = loop {
                match retention.decide(&signed, facts) {
                    Ok(fate) => break fate,
                    Err(Question::IsLogContinued) => {
                        facts.is_log_continued = Some(self.extends(new, old).await?);
                    }
                    Err(Question::IsIntact) => {
                        facts.is_intact = Some(match self.verify_own_files(old, &listed).await {
                            // A backup must not lose its place because the store was busy.
                            Err(error @ BackupError::Unread { .. }) => return Err(error),
                            verified => verified.is_ok(),
                        });
                    }
                }
            };
            plan.kept.extend(fate.reason().map(|reason| (id.clone(), reason)));
            if fate == Fate::Expires {
                plan.released.extend(old.objects());
                plan.expired.push((id, root));
            } else {
                plan.needed.extend(old.objects());
                plan.staying.insert((id, root));
            }
        }
        Ok(plan)
    }

    /// The paths of the journal's objects that no staying backup needs. Another cluster may use the
    /// same location and the same log indexes, so only the signature shows that an object is ours.
    async fn find_released(
        &self,
        new: &Manifest,
        retention: &Retention<'_>,
    ) -> Result<BTreeSet<String>, BackupError> {
        let Some(range) = retention.expiring_range() else { return Ok(BTreeSet::new()) };
        let journal = self.outline_journal(new.domain, &JournalCoverage::outside(range)).await?;
        let names = journal.objects.iter().map(|object| object.name);
        Ok(names.filter(|it| retention.releases(it.log_index)).map(|it| it.to_string()).collect())
    }

    /// `None` for a file that is gone, or is no manifest.
    async fn usable_manifest(
        &self,
        root: Root,
        id: &str,
    ) -> Result<Option<SignedManifest>, BackupError> {
        match self.manifest_under(root, id).await {
            // Such a manifest may be valid, and may need any object.
            Err(defect) if defect.is_unread() || matches!(defect, Defect::Format(_)) => {
                Err(self.location.failed(VERB, defect.of(id)))
            }
            found => Ok(found.ok()),
        }
    }

    /// Returns whether the object is gone. A refusal only goes to `refusals`, because the locks of
    /// other objects may have ended.
    fn check_deletion(
        &self,
        object: String,
        outcome: io::Result<()>,
        refusals: &mut Vec<(String, io::Error)>,
    ) -> Result<bool, BackupError> {
        match outcome {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                refusals.push((object, error));
                Ok(false)
            }
            Err(error) => Err(self.location.failed(VERB, format!("{object}: {error}"))),
        }
    }

    /// Whether the audit log of `new` continues the audit log of `old`. `None` if `old` ends in the
    /// archived part of the log.
    async fn extends(&self, new: &Manifest, old: &Manifest) -> Result<Option<bool>, BackupError> {
        let last = old.checkpoint.size.saturating_sub(1);
        let Some(segment) = new.segments.iter().find(|it| it.entries.contains(&last)) else {
            return Ok((last >= new.checkpoint.size).then_some(false));
        };
        let (file, mut is_found) = (self.segment_file(new, segment).await?, false);
        let (domain, segment, head) = (new.domain.0, segment.clone(), old.checkpoint.head);
        Ok(blocking(move || {
            let read = read_segment(domain, &segment, &file, |it| is_found |= it.hash == head);
            Some(read.is_ok() && is_found)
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
