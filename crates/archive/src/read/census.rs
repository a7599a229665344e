//! Accounts for every file under `entries/`, because the analysts' queries read them all.
//!
//! A file that no summary links to is read too. It may repeat verified entries, follow the newest
//! summary, or belong to a *branch*: a restore continues the log from an earlier entry, so the archive
//! then has two signed histories with the same indexes. Without a restore, a branch reveals that
//! somebody has truncated the log.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use conclave_audit::action::AuditAction;
use conclave_audit::archive::{ArchiveDefect, ENTRIES_FOLDER, FileFacts, FileName, Summary};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::parameters::parameter;
use conclave_audit::{Checkpoint, DomainId, Hash, Report};
use conclave_proto::audit::{Entry, Outcome};
use futures::stream::{self, StreamExt, TryStreamExt};

use super::reader::{Archive, PARALLEL_READS, ReadError};
use crate::files::{Absence, compute, read_packed};
use crate::listing::{APPLE_DOUBLE, Class, Form, StoredObject};

/// The queries read each file with this extension.
const EXTENSION: &str = ".jsonl.gz";
const APPLE_DOUBLE_MAGIC: [u8; 4] = [0, 5, 0x16, 7];
/// Conclave writes one level of folders.
const DEPTH_MAX: usize = 8;

/// Consecutive files whose entries the verified history lacks. A recovery explains them.
#[derive(Debug)]
pub struct Branch {
    /// The first of these entries may be common to both histories.
    pub entries: Range<u64>,
    /// The first file.
    pub path: String,
    /// Whether the given audit key has signed that file.
    pub is_signed: bool,
}

/// What the archive has beside the verified history.
#[derive(Debug, Default)]
pub struct CensusReport {
    /// The other histories.
    pub branches: Vec<Branch>,
    /// A clause for each part of the same history that was not verified.
    pub left_out: Vec<String>,
    /// A clause about the files that neither Conclave nor the queries read, and one about unseen versions.
    pub remarks: Vec<String>,
    /// The number of distinct entries in the visible and readable files, apart from the `branches`.
    pub entries: u64,
}

/// A fold over the verified history, which crosses off the files that belong to it.
pub struct Census {
    /// The files that nobody has read yet, by path.
    unread: BTreeMap<String, UnreadFile>,
    /// For the size and the hash of the chain at the end of each file: whether the history has it.
    ends: HashMap<(u64, Hash), bool>,
    /// The entries of the files that were verified.
    verified: Vec<Range<u64>>,
    /// The time of each recovery, and the size of the log from which it has continued.
    recoveries: Vec<(u64, u64)>,
    /// The id in the linked summaries.
    domain: Option<DomainId>,
    /// The objects that do not have our names.
    others: Vec<(StoredObject, Class)>,
}

struct UnreadFile {
    name: FileName,
    is_hidden: bool,
}

/// What a file is, if no summary links to it.
enum Origin {
    /// The verified history has its entries.
    Repeated,
    /// It continues the verified history, and a leader writes it before its summary.
    Successor,
    /// It precedes the verified history.
    Earlier,
    Branch {
        is_signed: bool,
    },
}

impl Census {
    /// Lists the files. Call it before reading the history, so that the history covers them all.
    pub async fn list(archive: &Archive) -> Result<Self, ReadError> {
        let mut objects = Vec::new();
        let mut folders = vec![ENTRIES_FOLDER.to_owned()];
        for _ in 0..DEPTH_MAX {
            let listings = stream::iter(std::mem::take(&mut folders))
                .map(|folder| async move { archive.files.list(&folder).await });
            let mut listings = listings.buffered(PARALLEL_READS);
            while let Some(listing) = listings.try_next().await? {
                objects.extend(listing.objects);
                folders.extend(listing.folders);
            }
        }
        if let Some(folder) = folders.first() {
            return Err(refuse(archive, folder, "is nested too deeply to be checked"));
        }
        let mut census = Self {
            unread: BTreeMap::new(),
            ends: HashMap::new(),
            verified: Vec::new(),
            recoveries: Vec::new(),
            domain: None,
            others: Vec::new(),
        };
        for object in objects {
            let class = object.classify(|path| parse_path(path).is_some());
            let Some(name) = parse_path(&object.path) else {
                census.others.push((object, class));
                continue;
            };
            census.ends.insert((name.entries.end, name.hash), false);
            census
                .unread
                .insert(object.path, UnreadFile { name, is_hidden: class == Class::Hidden });
        }
        Ok(census)
    }

    /// Takes an entry of the verified history.
    pub fn push(&mut self, DecryptedEntry { index, data, entry, hash, .. }: &DecryptedEntry) {
        if let Some(is_in_history) = self.ends.get_mut(&(index.saturating_add(1), *hash)) {
            *is_in_history = true;
        }
        self.note_recovery(data.time_ms, entry);
    }

    /// Takes a linked summary. Its file was verified, or is a gap.
    pub fn push_summary(&mut self, summary: &Summary, is_verified: bool) {
        self.domain = Some(summary.file.header.domain);
        let listed = self.unread.remove(&summary.file_path());
        if is_verified && !listed.is_some_and(|it| it.is_hidden) {
            self.verified.push(summary.link.entries.clone());
        }
        self.ends.insert((summary.file.end.size, summary.file.end.hash), true);
        summary.entries().for_each(|(place, entry)| self.note_recovery(place.time_ms, entry));
    }

    /// Reads all other files. `accepts_cold` lets those in a cold storage class stay unread.
    ///
    /// # Errors
    /// If a query would read a file that is not proven, or if a file shows a truncation of the log.
    pub async fn finish(
        mut self,
        archive: &Archive,
        history: &Report,
        accepts_cold: bool,
    ) -> Result<CensusReport, ReadError> {
        let mut report = CensusReport::default();
        report.left_out.extend(archive.gaps().iter().map(ToString::to_string));
        let unread_summary = archive.seen.lock().unread_summary.clone();
        report.left_out.extend(unread_summary.map(|it| format!("a summary was not read: {it}")));
        report.remarks.extend(self.check_others(archive).await?);
        report.remarks.extend(archive.describe_unseen());

        let mut files = Vec::from_iter(std::mem::take(&mut self.unread));
        files.sort_by_key(|(_, file)| file.name.entries.end);
        let mut branch_ends = HashMap::new();
        let mut earlier = Vec::new();
        let mut cold = Vec::new();
        for (path, file) in files {
            let origin = match self.examine(archive, history, &path, &file).await? {
                Ok(origin) => origin,
                Err(Absence::Cold) if accepts_cold => {
                    cold.push(path);
                    continue;
                }
                Err(absence) if absence.is_removed() => continue,
                Err(absence) => return Err(refuse(archive, &path, absence)),
            };
            let FileName { entries, hash_before, hash } = file.name;
            match origin {
                Origin::Successor if file.is_hidden => _ = archive.seen.lock().hidden.insert(path),
                _ if file.is_hidden => {}
                Origin::Branch { is_signed } => {
                    let branches = &mut report.branches;
                    // Anybody can plant an unsigned file, so it must not hide a signed one behind it.
                    let continued = branch_ends.get(&hash_before).copied();
                    let continued =
                        continued.filter(|at: &usize| branches[*at].is_signed == is_signed);
                    let position = continued.unwrap_or_else(|| {
                        branches.push(Branch { entries: entries.clone(), path, is_signed });
                        branches.len() - 1
                    });
                    branches[position].entries.end = entries.end;
                    branch_ends.insert(hash, position);
                }
                Origin::Repeated => self.verified.push(entries),
                Origin::Successor => {
                    report.left_out.push(format!("the newest file, {path}, has a valid signature, but its summary is damaged, lost or not yet written"));
                    self.verified.push(entries);
                }
                Origin::Earlier => {
                    earlier.push(path);
                    self.verified.push(entries);
                }
            }
        }
        let describe = |paths: &[String], state| {
            Some(format!("{} further files {state}, first {}", paths.len(), paths.first()?))
        };
        report.left_out.extend(describe(&cold, "are in a cold storage class, and were not read"));
        report.left_out.extend(describe(
            &earlier,
            "have valid signatures, but no summary links them to this history",
        ));
        report.entries = count_distinct(self.verified);
        Ok(report)
    }

    /// Fails on a foreign file that a query would read. Returns a clause about the others.
    async fn check_others(&self, archive: &Archive) -> Result<Option<String>, ReadError> {
        let mut ignored = Vec::new();
        for (object @ StoredObject { path, form, .. }, class) in &self.others {
            let is_queried = path.to_ascii_lowercase().ends_with(EXTENSION);
            match form {
                Form::Hidden => {}
                // It may lead to a whole folder.
                Form::Link => return Err(refuse(archive, path, Absence::Linked)),
                _ if !is_queried => ignored.extend((*class != Class::Harmless).then_some(path)),
                _ if object.name().starts_with(APPLE_DOUBLE)
                    && archive
                        .files
                        .read(path)
                        .await?
                        .is_ok_and(|it| it.starts_with(&APPLE_DOUBLE_MAGIC)) => {}
                _ => {
                    return Err(refuse(
                        archive,
                        path,
                        "does not have the name of an archived file",
                    ));
                }
            }
        }
        Ok(ignored.first().map(|first| {
            format!("{} files under {ENTRIES_FOLDER}/ are not part of the archive, and were not read, first {first}", ignored.len())
        }))
    }

    /// A hidden file matters only if it proves that the log has gone on.
    async fn examine(
        &self,
        archive: &Archive,
        history: &Report,
        path: &str,
        UnreadFile { name, is_hidden }: &UnreadFile,
    ) -> Result<Result<Origin, Absence>, ReadError> {
        let is_repeated = self.ends.get(&(name.entries.end, name.hash)) == Some(&true);
        let stored = match is_hidden {
            false => read_packed(&*archive.files, path).await?,
            true if is_repeated || name.entries.end <= history.first => Err(Absence::Hidden),
            true => archive.files.read_hidden(path).await?.unwrap_or(Err(Absence::Hidden)),
        };
        let stored = match stored {
            Ok(stored) => stored,
            Err(absence) => return Ok(Err(if *is_hidden { Absence::Hidden } else { absence })),
        };
        let facts = compute(&*archive.files, move || FileFacts::verify(&stored)).await?;
        let facts =
            facts.and_then(|it| match FileName::parse(&it.path(0)).as_ref() == Some(name) {
                true => Ok(it),
                false => Err(ArchiveDefect::Digest),
            });
        let is_signed = facts.as_ref().is_ok_and(|it| it.header.audit_key == archive.key);
        if *is_hidden && !is_signed {
            return Ok(Err(Absence::Hidden));
        }
        let facts = facts.map_err(|defect| refuse(archive, path, defect))?;
        if is_repeated {
            return Ok(Ok(Origin::Repeated));
        }
        let domain = self.domain.unwrap_or(facts.header.domain);
        if facts.header.domain != domain || facts.header.audit_key.name() != archive.key.name() {
            return Err(refuse(archive, path, "is of another domain"));
        }
        let named = match is_hidden {
            true => format!("{path} behind its delete marker"),
            false => path.to_owned(),
        };
        self.explain(archive, history, &named, &facts).map(Ok)
    }

    /// The origin of a valid file whose last entry the history lacks.
    fn explain(
        &self,
        archive: &Archive,
        history: &Report,
        path: &str,
        facts: &FileFacts,
    ) -> Result<Origin, ReadError> {
        let FileFacts { header, end, checkpoint, .. } = facts;
        let is_signed = header.audit_key == archive.key;
        if header.start == history.end {
            // Otherwise a replaced key would pass for ever.
            return is_signed.then_some(Origin::Successor).ok_or_else(|| {
                ReadError::Unproven(format!(
                    "the archive goes on after {} entries in {path:?}, which is not signed with the given audit key. If the key was replaced, get the new one from the share holders",
                    history.end.size
                ))
            });
        }
        let signed_ms = Checkpoint::verify(checkpoint, &header.audit_key).map(|it| it.time_ms);
        let explains = |(time_ms, size): &(u64, u64)| {
            *size < end.size
                && (header.start.size <= *size || signed_ms.as_ref().is_ok_and(|ms| ms <= time_ms))
        };
        let has_known_key = is_signed || archive.seen.lock().keys.contains(&header.audit_key);
        if self.recoveries.iter().any(explains) {
            Ok(Origin::Branch { is_signed })
        } else if has_known_key && end.size <= history.first {
            Ok(Origin::Earlier)
        } else if has_known_key && header.start.size < history.first {
            // The recovery may lie before the verified part.
            Ok(Origin::Branch { is_signed })
        } else if is_signed {
            Err(ReadError::Unproven(format!(
                "the log is truncated or rewritten: the archive has signed entries up to {} that the log of {} entries lacks, and no recovery explains them; see {path}",
                end.size - 1,
                history.end.size
            )))
        } else {
            let problem = "is not signed with the given audit key, and no recovery explains it";
            Err(refuse(archive, path, problem))
        }
    }

    fn note_recovery(&mut self, time_ms: u64, entry: &Entry) {
        if AuditAction::of(entry) == Some(AuditAction::RecoverDomain)
            && entry.outcome() == Outcome::Success
        {
            let size = parameter(entry, "sourceAuditSize").and_then(|size| size.parse().ok());
            self.recoveries.extend(size.map(|size| (time_ms, size)));
        }
    }
}

/// `None` unless the file has one of our names, in the folder of a day.
fn parse_path(path: &str) -> Option<FileName> {
    let (folder, _) = path.rsplit_once('/')?;
    let day = folder.strip_prefix(ENTRIES_FOLDER)?.strip_prefix("/date=")?;
    FileName::parse(path).filter(|_| day.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-'))
}

/// `problem` continues the file's name.
fn refuse(archive: &Archive, path: &str, problem: impl std::fmt::Display) -> ReadError {
    ReadError::Unproven(format!(
        "{}/{path} {problem}. A query of the archive would read it unverified, so repair it, or move it away",
        archive.files
    ))
}

fn count_distinct(mut ranges: Vec<Range<u64>>) -> u64 {
    ranges.sort_by_key(|range| range.start);
    let mut next = 0;
    let mut count = 0;
    for range in ranges {
        count += range.end.saturating_sub(range.start.max(next));
        next = next.max(range.end);
    }
    count
}
