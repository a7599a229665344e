//! Client sessions (Raft dissertation, section 6.3). The proposer of every node registers a
//! session. The session retains recent outcomes, so a resent txn takes effect only once.

use std::collections::BTreeMap;

use crate::limits::{MAX_WRITERS, WRITER_WINDOW};
use crate::txn::body::Mark;
use crate::{Outcome, TxnId};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Writers {
    /// The session id is the log index of the registration, so the oldest session comes first.
    by_id: BTreeMap<u64, Writer>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Writer {
    pub(crate) raft_id: u64,
    pub(crate) nonce: [u8; 16],
    pub(crate) window: Window,
}

/// The result of looking up a txn in the session table.
pub(crate) enum Recall<'a> {
    /// The txn has not been applied yet.
    New,
    /// The txn was applied earlier, with this outcome.
    Ended(&'a Outcome),
    /// The sequence number is too old to tell whether the txn was applied.
    Forgotten,
    /// The session does not exist, or a txn with a different fingerprint has used the id.
    UnknownWriter,
}

impl Writers {
    /// Adds a session, replacing any earlier session of `raft_id`. Evicts the oldest session if the
    /// table is full.
    pub(crate) fn register(&mut self, id: u64, raft_id: u64, nonce: [u8; 16]) {
        self.by_id.retain(|_, writer| writer.raft_id != raft_id);
        self.by_id.insert(id, Writer { raft_id, nonce, window: Window::default() });
        while self.by_id.len() > MAX_WRITERS {
            self.by_id.pop_first();
        }
    }

    pub(crate) fn recall(&self, txn: TxnId, mark: &Mark) -> Recall<'_> {
        match self.by_id.get(&txn.writer) {
            None => Recall::UnknownWriter,
            Some(writer) => writer.window.recall(txn.sequence, mark),
        }
    }

    pub(crate) fn remember(&mut self, txn: TxnId, mark: Mark, outcome: Outcome) {
        if let Some(writer) = self.by_id.get_mut(&txn.writer) {
            writer.window.remember(txn.sequence, mark, outcome);
        }
    }

    pub(crate) fn insert(&mut self, id: u64, writer: Writer) {
        self.by_id.insert(id, writer);
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Writer> {
        self.by_id.get_mut(&id)
    }

    pub(crate) fn last_id(&self) -> Option<u64> {
        self.by_id.keys().next_back().copied()
    }

    pub(crate) fn has_raft_id(&self, raft_id: u64) -> bool {
        self.by_id.values().any(|writer| writer.raft_id == raft_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Writer)> {
        self.by_id.iter().map(|(id, writer)| (*id, writer))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn validate(&self) {
        assert!(self.by_id.len() <= MAX_WRITERS);
        self.by_id.values().for_each(|writer| writer.window.validate());
    }
}

/// The most recent outcomes of a session, by sequence number. There may be gaps, because batches
/// can arrive out of order after a leader change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Window {
    outcomes: BTreeMap<u64, (Mark, Outcome)>,
    /// The highest evicted sequence number. Txns at or below the floor are rejected.
    floor: u64,
    length: usize,
}

impl Default for Window {
    fn default() -> Self {
        Window { outcomes: BTreeMap::new(), floor: 0, length: WRITER_WINDOW }
    }
}

impl Window {
    pub(crate) fn at(floor: u64) -> Window {
        Window { floor, ..Window::default() }
    }

    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn len(&self) -> usize {
        self.outcomes.len()
    }

    pub(crate) fn last(&self) -> Option<u64> {
        self.outcomes.keys().next_back().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &(Mark, Outcome))> {
        self.outcomes.iter().map(|(sequence, ended)| (*sequence, ended))
    }

    fn recall(&self, sequence: u64, mark: &Mark) -> Recall<'_> {
        if sequence <= self.floor {
            return Recall::Forgotten;
        }
        match self.outcomes.get(&sequence) {
            None => Recall::New,
            Some((ended, outcome)) if ended == mark => Recall::Ended(outcome),
            Some(_) => Recall::UnknownWriter,
        }
    }

    pub(crate) fn remember(&mut self, sequence: u64, mark: Mark, outcome: Outcome) {
        self.outcomes.insert(sequence, (mark, outcome));
        while self.outcomes.len() > self.length {
            if let Some((forgotten, _)) = self.outcomes.pop_first() {
                self.floor = forgotten;
            }
        }
    }

    fn validate(&self) {
        assert!(self.outcomes.len() <= self.length);
        assert!(self.outcomes.keys().next().is_none_or(|first| *first > self.floor));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;

    /// Eviction raises the floor, so an evicted txn is never applied again.
    #[test]
    fn what_falls_out_of_the_window_is_below_the_floor() {
        let mut window = Window { length: 2, ..Window::default() };
        for sequence in [1, 5, 3] {
            window.remember(sequence, [7; 16], Outcome::Committed(Revision::default()));
            window.validate();
        }
        assert_eq!(window.floor(), 1);
        assert!(matches!(window.recall(0, &[7; 16]), Recall::Forgotten));
        assert!(matches!(window.recall(1, &[7; 16]), Recall::Forgotten));
        assert!(matches!(window.recall(2, &[7; 16]), Recall::New));
        assert!(matches!(window.recall(3, &[7; 16]), Recall::Ended(_)));
        assert!(matches!(window.recall(3, &[8; 16]), Recall::UnknownWriter));
        window.remember(2, [7; 16], Outcome::Committed(Revision::default()));
        assert_eq!((window.floor(), window.len()), (2, 2));
    }

    /// A node that restarts repeatedly must not fill the table or evict other nodes' sessions.
    #[test]
    fn a_raft_id_has_one_writer_and_the_table_is_bounded() {
        let mut writers = Writers::default();
        for id in 1..1000 {
            writers.register(id, 7, [0; 16]);
        }
        assert_eq!(writers.len(), 1);
        for id in 1000..2000 {
            writers.register(id, id, [0; 16]);
        }
        writers.validate();
        assert_eq!(writers.iter().next().map(|(id, _)| id), Some(2000 - MAX_WRITERS as u64));
    }
}
