//! Reads the objects of the key journal that a backup or a disk lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_archive::listing::Class;
use conclave_pki::domain::DomainId;
use conclave_proto::record::LogRange;
use futures::future::join_all;

use super::coverage::JournalCoverage;
use super::object::{ChangeSpan, EXTENSION, FOLDER, JournalObject, OBJECT_BYTES_MAX, ObjectName};
use super::problem::{JournalFault, JournalProblem};
use crate::error::{BackupError, Defect};
use crate::manifest::Manifest;
use crate::repository::{Repository, class_of};
use crate::root::Root;

/// How many objects are read at once. Most are small, so the round trips take the time.
const CONCURRENT_READS: usize = 16;
/// If all concurrent reads fail after this long, the others would only add their timeouts.
const STALL: Duration = Duration::from_secs(10);

/// The objects that a state of the domain does not cover, of all histories.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    /// The authentic objects, by log index.
    pub objects: Vec<JournalObject>,
    /// The damaged, foreign and missing objects.
    pub problems: Vec<JournalProblem>,
    /// The objects and the problems that are behind delete markers. See [`Journal::select_hidden`].
    pub hidden: BTreeMap<ObjectName, HiddenUse>,
}

/// What a restore may do with a hidden object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HiddenUse {
    /// No backup is later, so the object counts like a visible one.
    Any,
    /// A backup is later. The object continues the source, and serves only for the replay.
    Replay,
}

impl Repository {
    /// The names of all objects, by log index.
    ///
    /// # Errors
    /// If the listing fails.
    pub async fn journal_names(&self) -> Result<Vec<ObjectName>, BackupError> {
        let listed = self.list(Root::Given, FOLDER).await?;
        let listed = listed.iter().filter(|it| self.counts(class_of(it)));
        let names: BTreeSet<_> = listed.filter_map(|it| parse_name(&it.path)).collect();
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
        self.read_objects(domain, coverage, |_| {}).await
    }

    /// Like [`Repository::read_journal`], but keeps no records, and so needs little memory.
    ///
    /// # Errors
    /// If the listing fails.
    pub async fn outline_journal(
        &self,
        domain: DomainId,
        coverage: &JournalCoverage,
    ) -> Result<Journal, BackupError> {
        let drop_records = |object: &mut JournalObject| {
            object.keys = Vec::new();
            if let Some(span) = &mut object.span {
                *span = ChangeSpan { after_index: span.after_index, ..ChangeSpan::default() };
            }
        };
        self.read_objects(domain, coverage, drop_records).await
    }

    pub(crate) async fn read_objects(
        &self,
        domain: DomainId,
        coverage: &JournalCoverage,
        trim: fn(&mut JournalObject),
    ) -> Result<Journal, BackupError> {
        let mut journal = Journal::default();
        let mut seen = BTreeSet::new();
        let mut packed = BTreeMap::new();
        for object in self.list(Root::Given, FOLDER).await? {
            let class = class_of(&object);
            let Some(name) = parse_name(&object.path).filter(|_| self.counts(class)) else {
                if matches!(class, Class::Foreign | Class::Ours) && object.path.ends_with(EXTENSION)
                {
                    let fault = JournalFault::Altered("the name is invalid");
                    journal.problems.push(fault.of(object.path));
                }
                continue;
            };
            // An object sorts before its compressed copy.
            if coverage.covers(name.log_index) || !seen.insert(name) {
                continue;
            }
            match class {
                Class::Hidden => _ = journal.hidden.insert(name, HiddenUse::Any),
                Class::Unpacked => _ = packed.insert(name, object.path),
                _ => {}
            }
        }
        let mut unread = Vec::from_iter(seen.iter().copied());
        while !unread.is_empty() {
            let names = unread.split_off(unread.len().saturating_sub(CONCURRENT_READS));
            let mut reads = Vec::new();
            for name in &names {
                reads.push(self.read_journal_object(*name, domain));
            }
            let began = Instant::now();
            let reads = join_all(reads).await;
            if began.elapsed() >= STALL
                && reads.iter().all(|it| matches!(it, Err(JournalFault::Unreachable(_))))
            {
                let fault = JournalFault::Unreachable("the store has stopped answering".to_owned());
                journal.problems.extend(unread.drain(..).map(|name| fault.clone().of(name)));
            }
            for (name, read) in names.iter().zip(reads) {
                match read {
                    Ok(mut object) => {
                        trim(&mut object);
                        // A listing may be incomplete, so only a read shows that an object is gone.
                        let previous = object.previous.filter(|it| {
                            !coverage.covers(it.log_index) && !journal.hidden.contains_key(name)
                        });
                        unread.extend(previous.filter(|previous| seen.insert(*previous)));
                        journal.objects.push(object);
                    }
                    Err(JournalFault::Missing) if packed.contains_key(name) => {
                        let reason =
                            format!("a tool has compressed it to {}; unpack it", packed[name]);
                        journal.problems.push(JournalFault::Unreadable(reason).of(name));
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
        let has_digest = |file: &[u8]| ObjectName::of_file(name.log_index, file) == name;
        match self.read_valid(&name.to_string(), OBJECT_BYTES_MAX, Some(&has_digest)).await {
            Ok(file) => JournalObject::parse(name, &file, domain),
            Err(Defect::Missing { .. }) => Err(JournalFault::Missing),
            Err(Defect::Unreadable { reason, .. }) => Err(JournalFault::Unreadable(reason)),
            Err(Defect::Unreachable { reason, .. }) => Err(JournalFault::Unreachable(reason)),
            Err(_) => Err(JournalFault::Altered("the file is empty, or too long")),
        }
    }
}

impl Journal {
    /// Adds what another copy of the repository has. An intact object makes up for a faulty one.
    pub fn merge(&mut self, other: Self) {
        let is_visible = |journal: &Self, name: &ObjectName| {
            !journal.hidden.contains_key(name)
                && journal.objects.binary_search_by_key(name, |it| it.name).is_ok()
        };
        let mut hidden = self.hidden.clone();
        hidden.extend(&other.hidden);
        hidden.retain(|name, _| !is_visible(self, name) && !is_visible(&other, name));
        self.hidden = hidden;
        self.objects.extend(other.objects);
        self.objects.sort_by_key(|object| object.name);
        self.objects.dedup_by_key(|object| object.name);
        self.problems.extend(other.problems);
        let mut named: BTreeSet<_> = self.objects.iter().map(|it| it.name.to_string()).collect();
        self.problems.retain(|problem| named.insert(problem.object.clone()));
    }

    /// An object that the store has failed to deliver, and that may well be intact.
    pub fn find_unreachable(&self) -> Option<&JournalProblem> {
        self.problems.iter().find(|it| matches!(it.fault, JournalFault::Unreachable(_)))
    }

    /// The cluster time up to which the objects continue `backup` without a gap.
    pub fn reach_ms(&self, backup: &Manifest) -> u64 {
        let spans = self.objects.iter().filter_map(|it| Some((it.span.as_ref()?.after_index, it)));
        let mut spans: Vec<_> = spans.collect();
        spans.sort_by_key(|(after_index, _)| *after_index);
        let mut log_index = backup.log_index;
        let mut time_ms = backup.checkpoint.time_ms;
        for (after_index, object) in spans {
            if (after_index..object.name.log_index).contains(&log_index) {
                log_index = object.name.log_index;
                time_ms = time_ms.max(object.time_ms);
            }
        }
        time_ms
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
                    let first = object.span.as_ref().map_or(log_index, |span| span.after_index + 1);
                    ranges.push(LogRange { first, last: log_index });
                    run.clear();
                }
            }
            run.push(object);
        }
        ranges
    }
}

/// Also accepts the path of a compressed copy.
fn parse_name(path: &str) -> Option<ObjectName> {
    ObjectName::parse(path).or_else(|| ObjectName::parse(path.rsplit_once('.')?.0))
}
