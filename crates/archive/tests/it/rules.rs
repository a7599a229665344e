//! What must hold at each commit and write, and at the end.

use std::sync::Arc;

use conclave_archive::Absence;
use conclave_archive::keep::{Cursor, CursorChange, KeepError};
use conclave_archive::read::{Anchor, Archive, ArchiveQuery, ReadError};
use conclave_audit::archive::FileName;
use futures::{FutureExt, TryStreamExt};

use crate::node::{Node, Round, audit_key};
use crate::store::Files;
use crate::world::{ARCHIVE, Object, Shared, State, World};

impl World {
    /// `after` is the cursor with the change, by a procedure that has begun at the step `began`.
    pub(crate) fn check_change(&mut self, change: &CursorChange, after: &Cursor, began: u64) {
        self.truth.archived_end = self.truth.archived_end.max(after.head.size);
        match change {
            CursorChange::Written(link) => self.note("written", &link.path()),
            CursorChange::Adopted(_) => self.note("adopted", ""),
            CursorChange::Renewed(path) => self.note("renewed", path),
            CursorChange::Damaged(damage) => {
                self.note(if after.state.is_rewound { "rewound" } else { "repaired" }, damage);
                assert!(self.truth.is_harmed, "nobody has harmed the archive: {damage}");
            }
            CursorChange::Trimmed { first, start, expired, .. } => {
                self.note(
                    if *expired > 0 { "trimmed expired" } else { "trimmed" },
                    &start.head.size.to_string(),
                );
                for index in *first..start.head.size {
                    let mut touched = self.truth.touched.iter().filter(|it| has_entry(it.0, index));
                    let is_readable = |it: &&Object| it.is_intact && it.state == State::Warm;
                    assert!(
                        self.files_with(index).iter().any(is_readable)
                            || self.is_past_stated_age(index)
                            || touched.any(|(_, step)| *step >= began),
                        "entry {index} is trimmed unread"
                    );
                }
            }
        }
    }

    pub(crate) fn check_write(&mut self, path: &str, name: &FileName, began: u64) {
        let has_expired = self.truth.expired.remove(path).is_some_and(|step| step < began);
        let was_archived = name.entries.end <= self.truth.archived_end;
        assert!(
            !(has_expired && was_archived && self.stated_days.is_some()),
            "{path} is back after its expiry"
        );
    }

    fn files_with(&self, index: u64) -> Vec<&Object> {
        let files = self.places[ARCHIVE].iter().filter(|(path, _)| has_entry(path, index));
        files.map(|(_, object)| object).collect()
    }

    fn is_true_cause(&self, index: u64, cause: Absence) -> bool {
        let files = self.files_with(index);
        let has = |state| {
            let summaries =
                self.paths("summaries").into_iter().map(|it| self.places[ARCHIVE][&it].state);
            files.iter().map(|it| it.state).chain(summaries).any(|it| it == state)
        };
        // After a rewind or a forgotten archive, an unlinked file may repeat the entry.
        let is_gone =
            files.is_empty() || self.truth.is_summary_touched || !self.truth.by_hand.is_empty();
        match cause {
            Absence::Expired => self.is_past_stated_age(index) && (is_gone || has(State::Hidden)),
            Absence::ExpiredOrMissing => is_gone && self.stated_days.is_none(),
            Absence::Missing => is_gone && self.truth.is_harmed,
            Absence::Unlinked => self.truth.by_hand.iter().any(|it| it.contains(&index)),
            Absence::Cold => has(State::Cold),
            Absence::Linked => has(State::Linked),
            Absence::Unpacked => has(State::Unpacked),
            // This reader sees behind the markers.
            Absence::Hidden => false,
        }
    }
}

fn has_entry(path: &str, index: u64) -> bool {
    FileName::parse(path).is_some_and(|name| name.entries.contains(&index))
}

/// Runs a procedure to its end.
pub(crate) fn finish<T>(work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    loop {
        if let Some(done) = work.as_mut().now_or_never() {
            return done;
        }
    }
}

/// Runs the first node's loops until they have nothing to do. The operators follow each advice.
pub(crate) fn settle(shared: &Shared, trims: bool) {
    let mut last_error = None;
    for _ in 0..200 {
        let mut world = shared.lock();
        world.step += 1;
        let cursor = world.cursor();
        let round = match world.next_file(&cursor) {
            _ if last_error.take().is_some() => Round::Scrub,
            Some(_) => Round::Write,
            None if trims && cursor.start.head.size < world.newest_segment() => Round::Trim,
            None => return,
        };
        drop(world);
        match finish(Node::new(shared, 0).run(round)) {
            Ok(()) => {}
            Err(KeepError::OtherLocation { .. }) => {
                let identity = finish(Node::new(shared, 0).archivist().add_identity()).unwrap();
                let mut world = shared.lock();
                assert!(world.truth.is_harmed, "the intact archive is not recognized");
                world.record.archive.as_mut().unwrap().identity = identity;
                world.note("adopted by hand", "");
            }
            Err(KeepError::Absent { path, absence }) if !absence.is_removed() => {
                let mut world = shared.lock();
                for path in world.paths(path.trim_end_matches('*')) {
                    let object = world.places[ARCHIVE].get_mut(&path).unwrap();
                    object.state =
                        if object.state == State::Hidden { State::Hidden } else { State::Warm };
                }
                world.note("restored by hand", &path);
            }
            Err(error) => {
                shared.lock().note("stopped", &error.to_string());
                last_error = (!matches!(round, Round::Scrub)).then_some(error);
            }
        }
    }
    panic!("the leader never finishes");
}

/// Ends all faults. Then the leader must trim, and every entry must be on the nodes, in the archive, or
/// named as missing with its true cause.
pub(crate) fn check_ending(shared: &Shared) {
    {
        let mut world = shared.lock();
        world.failure_odds = 0;
        world.mounts.fill(ARCHIVE);
    }
    settle(shared, true);
    let world = shared.lock().clone();
    let trimmed = 0..world.start.head.size;
    let anchor = Anchor::Records { links: world.cursor().links, expires_days: world.stated_days };
    let files = Files { world: shared.clone(), place: ARCHIVE, began: 0 };
    let archive = Archive::new(Box::new(files), audit_key(), anchor, world.now_ms);
    let wanted = ArchiveQuery {
        query: Arc::default(),
        entries: trimmed.clone(),
        newest_first: false,
        actions: &[],
        view: None,
    };
    let files = match finish(async { archive.search(wanted).await?.try_collect::<Vec<_>>().await })
    {
        Ok(files) => files,
        Err(ReadError::Unproven(damage)) => {
            let mut spoilt = world.places[ARCHIVE].iter().filter(|(_, it)| !it.is_intact);
            return assert!(spoilt.any(|(path, _)| damage.contains(path)), "{damage}");
        }
        Err(error) => panic!("{error}"),
    };
    let found = Vec::from_iter(files.iter().flat_map(|file| &file.found).map(|it| it.index));
    let gaps = archive.gaps();
    for index in trimmed.filter(|index| !found.contains(index)) {
        let gap = gaps.iter().find(|gap| gap.entries.contains(&index));
        let gap =
            gap.unwrap_or_else(|| panic!("entry {index} is neither found nor named: {gaps:?}"));
        assert!(world.is_true_cause(index, gap.cause), "entry {index} has a false cause: {gap}");
        shared.lock().note(format!("named {:?}", gap.cause), "");
    }
}
