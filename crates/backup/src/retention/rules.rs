//! Decides which backups and which objects of the key journal may go after a new backup. Pure.
//!
//! An object of another history stays unless the new history has taken it over, because it may have
//! keys that no backup has. If it has only keys, it also needs the backup with its domain key.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::time::Duration;

use conclave_planted_bugs::Bug;
use conclave_proto::record::LogRange;
use conclave_replica::recovery::INDEX_GAP;

use crate::catalog::Catalog;
use crate::create::CreatedBackup;
use crate::journal::{Journal, JournalCoverage, JournalFault, JournalProblem};
use crate::manifest::{Manifest, SignedManifest};

/// How many backups stay.
#[derive(Clone, Copy, Debug)]
pub struct Keep {
    /// The number of backups, with the new one.
    pub count: NonZero<usize>,
    /// Backups for the same operator shares count as one if they began less than this apart. After
    /// an outage, every node makes one at once, and these must not displace all older backups.
    pub spacing: Duration,
}

impl From<NonZero<usize>> for Keep {
    fn from(count: NonZero<usize>) -> Self {
        Self { count, spacing: Duration::ZERO }
    }
}

/// When, and for which operator shares, a backup was made.
#[derive(Clone, Copy)]
struct Occasion {
    time_ms: u64,
    operator_generation: u64,
}

impl Occasion {
    fn of(backup: &Manifest) -> Self {
        Self { time_ms: backup.checkpoint.time_ms, operator_generation: backup.operator_generation }
    }

    fn is_near(self, other: Self, spacing: Duration) -> bool {
        self.operator_generation == other.operator_generation
            && Duration::from_millis(self.time_ms.abs_diff(other.time_ms)) < spacing
    }
}

/// One run of the retention. It decides about the older backups, newest first, and then about the objects.
pub struct Retention<'a> {
    new: &'a CreatedBackup,
    catalog: &'a Catalog,
    keep: Keep,
    /// The backups that count towards `keep`, by id.
    counted: BTreeMap<String, Occasion>,
    /// The ids of the backups that open uncovered objects of other histories.
    needed: BTreeSet<String>,
    /// Every staying backup covers the objects of the new history up to this log index. `None` if a
    /// backup of another history stays, and only the objects could give it the later keys.
    covered_index: Option<u64>,
    /// The lowest log index among the staying backups of other histories.
    earliest_other_index: u64,
}

/// What only the files of an older backup tell. Reading them is slow, so each answer is `None` until
/// the retention asks for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupFacts {
    /// Whether the audit log of the new backup continues that of the older one. The inner value is
    /// `None` if the older one ends in the archived part of the log.
    pub is_log_continued: Option<Option<bool>>,
    /// Whether the files of the older backup are complete.
    pub is_intact: Option<bool>,
}

/// The one of the [`BackupFacts`] that a decision lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after the facts")]
pub enum Question {
    IsLogContinued,
    IsIntact,
}

/// The decision about an older backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The backup is among the newest ones, or of another cluster.
    Stays,
    /// The backup stays however old it is, because it opens objects that the new backup lacks.
    OpensObjects,
    /// The backup stays however old it is, because the new backup does not continue it.
    Abandoned,
    /// The backup may be deleted.
    Expires,
}

impl Fate {
    /// Why a backup stays however old it is. `None` for the other fates.
    pub fn reason(self) -> Option<&'static str> {
        match self {
            Self::OpensObjects => Some("it opens journal objects whose keys the domain may lack"),
            Self::Abandoned => {
                Some("it has changes or audit entries that the domain does not continue")
            }
            Self::Stays | Self::Expires => None,
        }
    }
}

impl<'a> Retention<'a> {
    /// The objects outside this coverage are of other histories, and `new` lacks their keys.
    pub fn own_objects(new: &CreatedBackup) -> JournalCoverage {
        let mut own = new.coverage.clone();
        // The objects after the new backup are of this history too, up to the next possible recovery.
        let first = new.history.log_index;
        own.extend([LogRange { first, last: first.saturating_add(INDEX_GAP - 1) }]);
        own
    }

    /// `others` has the objects outside [`Self::own_objects`].
    ///
    /// # Errors
    /// If one of them is unreadable, and so may need any backup.
    pub fn new(
        new: &'a CreatedBackup,
        catalog: &'a Catalog,
        keep: impl Into<Keep>,
        others: Journal,
    ) -> Result<Self, JournalProblem> {
        let is_unread = |it: &JournalProblem| {
            matches!(
                it.fault,
                JournalFault::Unreadable(_) | JournalFault::Unreachable(_) | JournalFault::Newer
            )
        };
        if let Some(problem) = others.problems.into_iter().find(is_unread) {
            return Err(problem);
        }
        let with_only_keys = others.objects.into_iter().filter(|it| it.span.is_none());
        Ok(Self {
            new,
            catalog,
            keep: keep.into(),
            counted: BTreeMap::from([(new.manifest.id.clone(), Occasion::of(&new.manifest))]),
            needed: with_only_keys.map(|object| object.backup).collect(),
            covered_index: Some(new.manifest.log_index),
            earliest_other_index: u64::MAX,
        })
    }

    /// Decides about the next older backup.
    ///
    /// # Errors
    /// If the decision needs a further fact. Nothing has changed then.
    pub fn decide(&mut self, old: &SignedManifest, facts: BackupFacts) -> Result<Fate, Question> {
        let Ok(manifest) = old.authenticate(self.new.manifest.domain) else {
            return Ok(Fate::Stays);
        };
        let fate = self.find_fate(manifest, facts)?;
        if fate != Fate::Expires {
            self.keep_objects_for(old);
        }
        Ok(fate)
    }

    /// Keeps the objects that a restore of the `staying` backup would read.
    pub fn keep_objects_for(&mut self, staying: &SignedManifest) {
        let Ok(backup) = staying.authenticate(self.new.manifest.domain) else { return };
        let is_same_history = self.is_same_history(backup);
        if is_same_history || !self.is_continuous() {
            self.covered_index =
                self.covered_index.min(is_same_history.then_some(backup.log_index));
        } else {
            // A rejected backup stays for ever, and must not keep every later change too.
            self.earliest_other_index = self.earliest_other_index.min(backup.log_index);
        }
    }

    /// The log indexes among which [`Self::releases`] is true for some, once all backups are decided.
    pub fn expiring_range(&self) -> Option<LogRange> {
        let first = if self.is_continuous() { 0 } else { self.new.history.log_index };
        Some(LogRange { first, last: self.covered_index? })
    }

    /// Whether no staying backup needs the domain's object with this log index.
    pub fn releases(&self, log_index: u64) -> bool {
        let is_taken_over =
            self.new.coverage.covers(log_index) && log_index <= self.earliest_other_index;
        self.expiring_range().is_some_and(|it| (it.first..=it.last).contains(&log_index))
            && (self.new.history.precedes(log_index) || is_taken_over)
    }

    fn find_fate(&mut self, old: &Manifest, facts: BackupFacts) -> Result<Fate, Question> {
        // The copy of a kept backup under the other root stays too, and does not count.
        if self.counted.contains_key(&old.id) {
            return Ok(Fate::Stays);
        }
        if self.needed.contains(&old.id) {
            return Ok(Fate::OpensObjects);
        }
        let has_room = self.counted.len() < self.keep.count.get();
        let is_same_history = self.is_same_history(old);
        if !(is_same_history && has_room) {
            let is_log_continued = facts.is_log_continued.ok_or(Question::IsLogContinued)?;
            // A trimmed log proves nothing, but each recovery has recorded what it took over.
            let is_covered =
                self.new.coverage.covers(old.log_index) && !Bug::TrimmedLogKeepsBackups.is_active();
            if !is_log_continued.unwrap_or(is_same_history || is_covered) {
                return Ok(Fate::Abandoned);
            }
        }
        if !has_room {
            return Ok(Fate::Expires);
        }
        let occasion = Occasion::of(old);
        let is_repetition = self.counted.values().any(|it| it.is_near(occasion, self.keep.spacing));
        if !old.heals && !is_repetition && facts.is_intact.ok_or(Question::IsIntact)? {
            self.counted.insert(old.id.clone(), occasion);
        }
        Ok(Fate::Stays)
    }

    fn is_same_history(&self, backup: &Manifest) -> bool {
        let recovery_ms = backup.recovery_ms.or_else(|| self.catalog.get(&backup.id)?.recovery_ms);
        recovery_ms == Some(self.new.history.time_ms)
    }

    fn is_continuous(&self) -> bool {
        self.new.manifest.journal.is_some_and(|it| it.continuous)
    }
}
