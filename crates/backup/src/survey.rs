//! Finds the oldest state of a domain in a repository, for the erasure of destroyed keys.
//!
//! Only a signature dates a file. The store's own times prove nothing, because a copy gets a new one.

use std::collections::BTreeSet;

use conclave_archive::listing::{Class, PARTIAL, StoredObject};
use conclave_pki::domain::DomainId;
use conclave_store::Kind;

use crate::error::{BackupError, Defect};
use crate::journal::{ChangeSpan, JOURNAL_FOLDER, JournalCoverage, JournalFault, JournalObject};
use crate::repository::{Repository, class_of, manifest_object};
use crate::root::Root;

const VERB: &str = "survey";

/// The files of a repository that may hold keys of the domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepositorySurvey {
    /// The oldest file of the present history: the cluster time of its first state, and its path.
    pub oldest: Option<(u64, String)>,
    /// A file of an earlier history that the present one continues, and that the retention will delete.
    pub earlier: Option<String>,
    /// A file of another history, which no retention deletes. A manifest comes with its snapshot.
    pub abandoned: Option<String>,
    /// A file that no signature dates. It may belong to a running backup.
    pub unproven: Option<String>,
}

/// The domain whose files a survey looks for.
pub struct SurveyedDomain<'a> {
    /// The permanent id, which all its signatures lead back to.
    pub first_id: DomainId,
    /// Whether a log index belongs to the present history.
    pub is_present: &'a (dyn Fn(u64) -> bool + Sync),
    /// What the present history continues.
    pub coverage: JournalCoverage,
}

impl Repository {
    /// Lists the snapshots and the journal, and reads all manifests and journal objects.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn survey(
        &self,
        domain: &SurveyedDomain<'_>,
    ) -> Result<RepositorySurvey, BackupError> {
        let roots = self.roots().await?;
        let mut survey = RepositorySurvey::default();
        // The snapshots come first, so that a backup that ends meanwhile has its manifest.
        let mut snapshots = Vec::new();
        for &root in roots {
            snapshots.extend(self.list_suspects(root, "snapshots").await?);
        }
        let mut known = BTreeSet::new();
        for (id, root) in self.list_manifests(roots).await? {
            let signed = match self.manifest_under(root, &id).await {
                Ok(signed) => signed,
                Err(defect @ Defect::Unreachable { .. }) => return Err(defect.of(&id)),
                // A manifest has no keys, and its snapshot stays unproven.
                Err(_) => continue,
            };
            let claimed = signed.unauthenticated();
            if signed.authenticate(claimed.domain).is_err() {
                continue;
            }
            known.insert(claimed.snapshot_object());
            if claimed.domain == domain.first_id {
                let time_ms = Some(claimed.checkpoint.time_ms);
                let manifest = manifest_object(root, &id);
                survey.add(domain, claimed.log_index, time_ms, manifest.clone());
                if survey.abandoned.as_ref() == Some(&manifest) {
                    survey.abandoned =
                        Some(format!("{manifest} with {}", claimed.snapshot_object()));
                }
            }
        }
        survey.unproven = snapshots.into_iter().find(|path| !known.contains(path));
        self.survey_journal(domain, &mut survey).await?;
        Ok(survey)
    }

    /// Whether the responses so far show that the bucket keeps old versions of its objects.
    pub fn keeps_versions(&self) -> bool {
        self.storage.keeps_versions()
    }

    async fn survey_journal(
        &self,
        domain: &SurveyedDomain<'_>,
        survey: &mut RepositorySurvey,
    ) -> Result<(), BackupError> {
        let mut unproven =
            BTreeSet::from_iter(self.list_suspects(Root::Given, JOURNAL_FOLDER).await?);
        let all = JournalCoverage::default();
        let journal = self.read_objects(domain.first_id, &all, keep_first_key_write).await?;
        for problem in journal.problems {
            match problem.fault {
                JournalFault::Unreachable(_) => return Err(self.location.failed(VERB, problem)),
                JournalFault::Foreign { .. } | JournalFault::Missing => {
                    unproven.remove(&problem.object);
                }
                _ => {}
            }
        }
        for object in journal.objects {
            let path = object.name.to_string();
            unproven.remove(&path);
            // An object with only keys is dated by its leader's clock, and not by its records.
            let span = object.span;
            let time_ms = span.map(|span| span.changes.first().map_or(u64::MAX, |it| it.time.0));
            survey.add(domain, object.name.log_index, time_ms, path);
        }
        survey.unproven = survey.unproven.take().or(unproven.pop_first());
        Ok(())
    }

    /// The paths of everything in a folder that may have records, also under a name that is not ours.
    async fn list_suspects(&self, root: Root, folder: &str) -> Result<Vec<String>, BackupError> {
        let listing = self.storage.list(&root.object(folder)).await;
        let listing = listing.map_err(|error| self.location.failed("list", error))?;
        let objects = listing.objects.into_iter().filter(may_have_records);
        Ok(objects.map(|object| object.path).chain(listing.folders).collect())
    }
}

impl RepositorySurvey {
    /// Without `time_ms`, only the retention ends the doubt about a file.
    fn add(
        &mut self,
        domain: &SurveyedDomain<'_>,
        log_index: u64,
        time_ms: Option<u64>,
        path: String,
    ) {
        let is_present = (domain.is_present)(log_index);
        match time_ms.filter(|_| is_present) {
            Some(u64::MAX) => {}
            Some(time_ms) => {
                self.oldest = self.oldest.take().into_iter().chain([(time_ms, path)]).min();
            }
            None if is_present || domain.coverage.covers(log_index) => {
                self.earlier.get_or_insert(path);
            }
            None => _ = self.abandoned.get_or_insert(path),
        }
    }
}

/// NFS renames a deleted file that is still open.
fn may_have_records(object: &StoredObject) -> bool {
    let name = object.name();
    class_of(object) != Class::Harmless || name.ends_with(PARTIAL) || name.starts_with(".nfs")
}

/// Drops the records, except for the first change that writes a key.
fn keep_first_key_write(object: &mut JournalObject) {
    object.keys = Vec::new();
    if let Some(span) = &mut object.span {
        let first = span.changes.iter().find(|change| change.puts(Kind::Key));
        let changes = Vec::from_iter(first.cloned());
        *span = ChangeSpan { changes, ..ChangeSpan::default() };
    }
}
