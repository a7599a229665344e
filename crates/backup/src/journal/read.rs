//! Reads the objects of the key journal that a backup or a disk lacks.

use std::collections::BTreeSet;

use conclave_pki::domain::DomainId;
use conclave_proto::record::LogRange;
use futures::future::join_all;

use super::coverage::JournalCoverage;
use super::object::{EXTENSION, FOLDER, JournalObject, OBJECT_BYTES_MAX, ObjectName};
use super::problem::{JournalFault, JournalProblem};
use crate::error::{BackupError, Defect};
use crate::repository::Repository;
use crate::root::Root;

/// How many objects are read at once. Most are small, so the round trips take the time.
const CONCURRENT_READS: usize = 16;

/// The objects that a state of the domain does not cover, of all histories.
#[derive(Debug, Default)]
pub struct Journal {
    /// The authentic objects, by log index.
    pub objects: Vec<JournalObject>,
    /// The damaged, foreign and missing objects.
    pub problems: Vec<JournalProblem>,
}

impl Repository {
    /// The names of all objects, by log index.
    ///
    /// # Errors
    /// If the listing fails.
    pub async fn journal_names(&self) -> Result<Vec<ObjectName>, BackupError> {
        let listed = self.list(Root::Given, FOLDER).await?;
        let names: BTreeSet<_> = listed.iter().filter_map(|it| ObjectName::parse(&it.0)).collect();
        Ok(names.into_iter().collect())
    }

    /// Whether the object exists.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_journal_object(&self, name: ObjectName) -> Result<bool, BackupError> {
        Ok(self.length(&name.to_string()).await?.is_some())
    }

    /// Reads and authenticates each object outside `coverage`. A faulty object does not keep the
    /// others from being read.
    ///
    /// # Errors
    /// If the listing fails.
    pub async fn read_journal(
        &self,
        domain: DomainId,
        coverage: &JournalCoverage,
    ) -> Result<Journal, BackupError> {
        let mut journal = Journal::default();
        let mut seen = BTreeSet::new();
        for (path, _) in self.list(Root::Given, FOLDER).await? {
            match ObjectName::parse(&path) {
                Some(name) if coverage.covers(name.log_index) => {}
                Some(name) => _ = seen.insert(name),
                None if path.ends_with(EXTENSION) => {
                    journal.problems.push(JournalFault::Altered("the name is invalid").of(path));
                }
                None => {}
            }
        }
        let mut unread = Vec::from_iter(seen.iter().copied());
        while !unread.is_empty() {
            let names = unread.split_off(unread.len().saturating_sub(CONCURRENT_READS));
            let mut reads = Vec::new();
            for name in &names {
                reads.push(self.read_journal_object(*name, domain));
            }
            for (name, read) in names.iter().zip(join_all(reads).await) {
                match read {
                    Ok(object) => {
                        // A listing may be incomplete, so only a read shows that an object is gone.
                        let previous = object.previous.filter(|it| !coverage.covers(it.log_index));
                        unread.extend(previous.filter(|previous| seen.insert(*previous)));
                        journal.objects.push(object);
                    }
                    Err(fault) => journal.problems.push(fault.of(name)),
                }
            }
        }
        journal.objects.sort_by_key(|object| object.name);
        journal.problems.sort_by_key(|problem| ObjectName::parse(&problem.object));
        Ok(journal)
    }

    pub(super) async fn read_journal_object(
        &self,
        name: ObjectName,
        domain: DomainId,
    ) -> Result<JournalObject, JournalFault> {
        match self.read(&name.to_string(), OBJECT_BYTES_MAX).await {
            Ok(file) => JournalObject::parse(name, &file, domain),
            Err(Defect::Missing { .. }) => Err(JournalFault::Missing),
            Err(Defect::Unreadable { reason, .. }) => Err(JournalFault::Unreadable(reason)),
            Err(_) => Err(JournalFault::Altered("the file is empty, or too long")),
        }
    }
}

impl Journal {
    /// Drops the objects from after `until_ms`, and returns their number.
    pub fn drop_after(&mut self, until_ms: u64) -> usize {
        self.objects.extract_if(.., |object| object.time_ms > until_ms).count()
    }

    /// What a domain covers once it has the keys of these objects: each unbroken run of objects.
    ///
    /// A range spans only the step from an object to its successor. So an object that is missing,
    /// damaged or dropped now stays uncovered, and a later restore reads it if it has returned.
    pub fn unbroken_ranges(&self) -> Vec<LogRange> {
        let mut ranges = Vec::<LogRange>::new();
        let mut run = Vec::<&JournalObject>::new();
        for object in &self.objects {
            // An unconfirmed object has no successor, so the predecessor need not be the last.
            let mut members = run.iter().rev();
            let continues_run = members
                .any(|it| Some(it.name) == object.previous && it.recovery_ms == object.recovery_ms);
            let log_index = object.name.log_index;
            match ranges.last_mut().filter(|_| continues_run) {
                Some(range) => range.last = log_index,
                None => {
                    ranges.push(LogRange { first: log_index, last: log_index });
                    run.clear();
                }
            }
            run.push(object);
        }
        ranges
    }
}
