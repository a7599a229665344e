//! Client sessions (Raft dissertation, section 6.3), which make a resent transaction (txn) take
//! effect only once.
//!
//! The clients here are the nodes: each node's *proposer* task registers a session and numbers its
//! txns. If a response is lost, for example in a leader change, the proposer sends the txn again,
//! so the txn can be in the log twice. `State::apply` therefore calls `lookup` before applying a
//! txn, and `record_outcome` afterwards. The second copy gets the recorded outcome.
//!
//! Each outcome is stored with the txn's *fingerprint*, 16 unpredictable bytes. Txn ids are
//! predictable, so a compromised node could use the id of another node's future txn. The
//! fingerprint keeps the real txn from getting the outcome of the forged txn.

use std::collections::{BTreeMap, VecDeque};

use crate::limits::{MAX_OUTCOMES_PER_SESSION, MAX_SESSIONS};
use crate::txn::body::Fingerprint;
use crate::{Outcome, TxnId};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SessionTable {
    /// The session id is the log index of the registration, so the oldest session comes first.
    by_id: BTreeMap<u64, Session>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Session {
    pub(crate) raft_id: u64,
    /// Chosen by the proposer, to recognize its own registration in the log.
    pub(crate) nonce: [u8; 16],
    pub(crate) recent: RecentOutcomes,
}

/// The result of looking up a txn in the session table.
pub(crate) enum TxnLookup<'a> {
    /// The txn has not been applied yet.
    New,
    /// The txn was applied earlier, with this outcome.
    Duplicate(&'a Outcome),
    /// The sequence number is too old to tell whether the txn was applied.
    Evicted,
    /// The session does not exist, or a txn with a different fingerprint has used the id.
    UnknownSession,
}

impl SessionTable {
    /// Adds a session, replacing any earlier session of `raft_id`. Evicts the oldest session if the
    /// table is full.
    pub(crate) fn register(&mut self, id: u64, raft_id: u64, nonce: [u8; 16]) {
        self.by_id.retain(|_, session| session.raft_id != raft_id);
        self.by_id.insert(id, Session { raft_id, nonce, recent: RecentOutcomes::default() });
        while self.by_id.len() > MAX_SESSIONS {
            self.by_id.pop_first();
        }
    }

    pub(crate) fn lookup(&self, txn: TxnId, fingerprint: &Fingerprint) -> TxnLookup<'_> {
        match self.by_id.get(&txn.session) {
            None => TxnLookup::UnknownSession,
            Some(session) => session.recent.lookup(txn.sequence, fingerprint),
        }
    }

    pub(crate) fn record_outcome(
        &mut self,
        txn: TxnId,
        fingerprint: Fingerprint,
        outcome: Outcome,
    ) {
        if let Some(session) = self.by_id.get_mut(&txn.session) {
            session.recent.record_outcome(txn.sequence, fingerprint, outcome);
        }
    }

    pub(crate) fn insert(&mut self, id: u64, session: Session) {
        self.by_id.insert(id, session);
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Session> {
        self.by_id.get_mut(&id)
    }

    pub(crate) fn last_id(&self) -> Option<u64> {
        self.by_id.keys().next_back().copied()
    }

    pub(crate) fn has_raft_id(&self, raft_id: u64) -> bool {
        self.by_id.values().any(|session| session.raft_id == raft_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Session)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn validate(&self) {
        assert!(self.by_id.len() <= MAX_SESSIONS);
        self.by_id.values().for_each(|session| session.recent.validate());
    }
}

/// The most recent outcomes of a session, by sequence number. There may be gaps, because batches
/// can arrive out of order after a leader change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RecentOutcomes {
    /// Sorted. Under ascending numbers, the nodes of a B-tree would stay half empty.
    outcomes: VecDeque<(u64, (Fingerprint, Outcome))>,
    /// The highest evicted sequence number. A txn at or below the floor may have been applied
    /// already, so the txn is rejected.
    floor: u64,
    capacity: usize,
}

impl Default for RecentOutcomes {
    fn default() -> Self {
        RecentOutcomes { outcomes: VecDeque::new(), floor: 0, capacity: MAX_OUTCOMES_PER_SESSION }
    }
}

impl RecentOutcomes {
    pub(crate) fn with_floor(floor: u64) -> RecentOutcomes {
        RecentOutcomes { floor, ..RecentOutcomes::default() }
    }

    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn len(&self) -> usize {
        self.outcomes.len()
    }

    pub(crate) fn last(&self) -> Option<u64> {
        self.outcomes.back().map(|(sequence, _)| *sequence)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &(Fingerprint, Outcome))> {
        self.outcomes.iter().map(|(sequence, stored)| (*sequence, stored))
    }

    fn lookup(&self, sequence: u64, fingerprint: &Fingerprint) -> TxnLookup<'_> {
        if sequence <= self.floor {
            return TxnLookup::Evicted;
        }
        match self.position(sequence).ok().map(|at| &self.outcomes[at].1) {
            None => TxnLookup::New,
            Some((stored, outcome)) if stored == fingerprint => TxnLookup::Duplicate(outcome),
            Some(_) => TxnLookup::UnknownSession,
        }
    }

    pub(crate) fn record_outcome(
        &mut self,
        sequence: u64,
        fingerprint: Fingerprint,
        outcome: Outcome,
    ) {
        // The default doubling would take twice the memory for the last outcome.
        if self.len() == self.capacity {
            self.outcomes.reserve_exact(1);
        }
        let stored = (sequence, (fingerprint, outcome));
        match self.position(sequence) {
            Ok(at) => self.outcomes[at] = stored,
            Err(at) => self.outcomes.insert(at, stored),
        }
        if self.len() > self.capacity
            && let Some((evicted, _)) = self.outcomes.pop_front()
        {
            self.floor = evicted;
        }
    }

    /// A binary search, with a shortcut for the usual new txn.
    fn position(&self, sequence: u64) -> Result<usize, usize> {
        if self.last() < Some(sequence) {
            return Err(self.len());
        }
        self.outcomes.binary_search_by_key(&sequence, |(known, _)| *known)
    }

    fn validate(&self) {
        assert!(self.outcomes.len() <= self.capacity);
        assert!(self.outcomes.front().is_none_or(|(first, _)| *first > self.floor));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;

    /// Eviction raises the floor, so an evicted txn is never applied again.
    #[test]
    fn evicted_outcomes_are_below_the_floor() {
        let mut recent = RecentOutcomes { capacity: 2, ..RecentOutcomes::default() };
        for sequence in [1, 5, 3] {
            recent.record_outcome(sequence, [7; 16], Outcome::Committed(Revision::default()));
            recent.validate();
        }
        assert_eq!(recent.floor(), 1);
        assert!(matches!(recent.lookup(0, &[7; 16]), TxnLookup::Evicted));
        assert!(matches!(recent.lookup(1, &[7; 16]), TxnLookup::Evicted));
        assert!(matches!(recent.lookup(2, &[7; 16]), TxnLookup::New));
        assert!(matches!(recent.lookup(3, &[7; 16]), TxnLookup::Duplicate(_)));
        assert!(matches!(recent.lookup(3, &[8; 16]), TxnLookup::UnknownSession));
        recent.record_outcome(2, [7; 16], Outcome::Committed(Revision::default()));
        assert_eq!((recent.floor(), recent.len()), (2, 2));
    }

    /// A node that restarts repeatedly must not fill the table or evict other nodes' sessions.
    #[test]
    fn a_raft_id_has_one_session_and_the_table_is_bounded() {
        let mut sessions = SessionTable::default();
        for id in 1..1000 {
            sessions.register(id, 7, [0; 16]);
        }
        assert_eq!(sessions.len(), 1);
        for id in 1000..2000 {
            sessions.register(id, id, [0; 16]);
        }
        sessions.validate();
        assert_eq!(sessions.iter().next().map(|(id, _)| id), Some(2000 - MAX_SESSIONS as u64));
    }
}
