//! The view of a restore or a verification, which sees more than a node.
//!
//! A node counts only visible, regular objects, and so makes a new backup if one is hidden. A restore
//! has no second chance. It reads behind delete markers, and names what it cannot read.
//!
//! The retention leaves markers too. So a hidden backup counts only if it is newer than all visible
//! backups of its domain, or if the operator names it. `journal::hidden` has the rule for the journal.

use std::collections::BTreeMap;

use conclave_archive::listing::Class;

use crate::error::BackupError;
use crate::journal::{JOURNAL_FOLDER, Journal};
use crate::location::Location;
use crate::repository::{Repository, class_of, manifest_object, parse_id};
use crate::root::Root;

impl Repository {
    /// Like [`Repository::open`], and [`Repository::reveal`].
    ///
    /// # Errors
    /// See [`Repository::open`].
    pub async fn open_to_read(location: &Location) -> Result<Self, BackupError> {
        // Blocking: only commands call this function.
        Ok(Self::open(location)?.reveal().await)
    }

    /// Takes the view of a restore. The result is only for reading.
    pub async fn reveal(mut self) -> Self {
        let revealed = self.revealed.insert(Default::default()).clone();
        // The caller's own requests report a store that is down.
        let listed = self.list(Root::Given, "backups").await.unwrap_or_default();
        let mut backups = Vec::new();
        for object in &listed {
            let id = object.name().strip_suffix(".manifest").unwrap_or_default();
            let is_hidden = class_of(object) == Class::Hidden;
            backups.extend(parse_id(id).map(|order| (order, id, is_hidden)));
        }
        if backups.iter().all(|(_, _, is_hidden)| !is_hidden) {
            return self;
        }
        backups.sort_unstable();
        // For each domain: the position of the newest visible backup, and the latest recovery time.
        let mut newest = BTreeMap::<_, (usize, Option<u64>)>::new();
        for (position, (_, id, _)) in backups.iter().enumerate().filter(|(_, it)| !it.2) {
            if let Some(manifest) = self.read_listed(id).await.authentic() {
                let known = newest.entry(manifest.domain).or_default();
                *known = (position, known.1.max(manifest.recovery_ms));
            }
        }
        let first = newest.values().map(|(position, _)| *position).min().unwrap_or(0);
        // A recovery makes the log index jump ahead.
        let last_index = backups.iter().filter(|it| !it.2).map(|((_, index), ..)| *index).max();
        let mut manifests = Vec::new();
        let mut passed_over = None;
        for (position, ((_, log_index), id, is_hidden)) in backups.iter().enumerate() {
            if !is_hidden || position < first && Some(*log_index) <= last_index {
                continue;
            }
            let listed = self.read_listed(id).await;
            let counts = match listed.authentic().map(|it| (it, newest.get(&it.domain))) {
                Some((manifest, Some((at, recovery_ms)))) if *at > position => {
                    if manifest.recovery_ms > *recovery_ms {
                        passed_over = Some((*id).to_owned());
                    }
                    false
                }
                Some(_) => position >= first,
                None => listed.manifest.is_err_and(|defect| defect.is_unread()),
            };
            manifests.extend(counts.then(|| manifest_object(Root::Given, id)));
        }
        let mut revealed = revealed.lock();
        revealed.manifests.extend(manifests);
        revealed.passed_over = passed_over;
        revealed.used = revealed.manifests.clone();
        drop(revealed);
        self
    }

    /// The hidden objects that count or were needed so far, with those in `journal`.
    pub fn hidden_objects(&self, journal: &Journal) -> Vec<String> {
        let used = self.revealed.iter().flat_map(|revealed| revealed.lock().used.clone());
        let others = used.filter(|path| !path.starts_with(JOURNAL_FOLDER));
        others.chain(journal.hidden.keys().map(ToString::to_string)).collect()
    }

    /// Whether a delete marker hides the manifest of this backup.
    pub fn is_hidden(&self, id: &str) -> bool {
        let manifest = manifest_object(Root::Given, id);
        self.revealed.as_ref().is_some_and(|revealed| revealed.lock().used.contains(&manifest))
    }

    /// A clause for each thing behind delete markers that the reads so far have not seen or not used.
    pub fn describe_unseen(&self) -> Vec<String> {
        let mut clauses = Vec::from_iter(self.storage.describe_unseen(&self.location));
        clauses.extend(self.check_versions_listed().err().map(|error| error.to_string()));
        let passed_over = self.revealed.as_ref().and_then(|it| it.lock().passed_over.clone());
        clauses.extend(passed_over.map(|id| format!(
            "a delete marker hides backup {id}, which is of a later history than the visible backups. Unless you have given that history up, restore it with --backup"
        )));
        clauses
    }

    /// Succeeds unless the bucket keeps versions, and has failed to list them. A refusal is no failure.
    ///
    /// # Errors
    /// With the reason of that failure.
    pub fn check_versions_listed(&self) -> Result<(), BackupError> {
        let failure = self.revealed.as_ref().and_then(|revealed| revealed.lock().failure.clone());
        match failure.filter(|_| self.storage.keeps_versions()) {
            Some(reason) => Err(self.location.failed("look behind the delete markers in", reason)),
            None => Ok(()),
        }
    }

    /// The paths of the objects in our folders that no command reads.
    ///
    /// # Errors
    /// If a listing fails.
    pub async fn list_foreign(&self) -> Result<Vec<String>, BackupError> {
        let mut foreign = Vec::new();
        for folder in ["backups", "snapshots", "audit", JOURNAL_FOLDER] {
            let listing = self.storage.list(folder).await;
            let objects = listing.map_err(|error| self.location.failed("list", error))?.objects;
            let is_foreign = |it: &_| matches!(class_of(it), Class::Foreign | Class::Unpacked);
            foreign.extend(objects.into_iter().filter(is_foreign).map(|it| it.path));
        }
        Ok(foreign)
    }
}
