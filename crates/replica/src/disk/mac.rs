//! The MACs with which a node authenticates its own disk after a start.
//!
//! Checksums need no key, so an attacker with write access to the disk could forge a valid Raft
//! log. The log and the snapshots therefore carry MACs (HMAC-SHA-256). On the disk, the MAC key is
//! protected by the node's share of the root key. A sealed node cannot check its disk and writes
//! nothing: the log waits for the key.
//!
//! The disk may change after the check. So the process keeps digests of the authenticated bytes,
//! and compares each later read with the digests.
//!
//! An older state of the same disk has valid MACs too. The other voters detect such a rollback: see
//! [`crate::rollback`].

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use conclave_crypto::{Key, hmac_sha256};

pub(crate) const TAG_BYTES: usize = 32;
/// An HMAC-SHA-256 value.
pub(crate) type Tag = [u8; TAG_BYTES];

/// The MAC key of one replica's disk. Writers block until the key is known.
#[derive(Debug)]
pub(crate) struct DiskMac {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
enum State {
    /// Nothing may be written yet.
    Awaited,
    /// The disk has no MACs, because its reader cannot have a key.
    Without,
    Known(Arc<Key>),
    /// The log was closed before the key arrived.
    Closed,
}

/// The log was closed before its key was known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closed;

impl DiskMac {
    /// Blocks the log's writes until [`DiskMac::set`] is called.
    pub(crate) fn awaited() -> Self {
        Self::new(State::Awaited)
    }

    pub(crate) fn known(key: Key) -> Self {
        Self::new(State::Known(Arc::new(key)))
    }

    pub(crate) fn without() -> Self {
        Self::new(State::Without)
    }

    fn new(state: State) -> Self {
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the key for all later writes, and wakes the waiting writers.
    pub(crate) fn set(&self, key: Key) {
        let mut state = self.state();
        if matches!(*state, State::Awaited | State::Known(_)) {
            *state = State::Known(Arc::new(key));
            self.changed.notify_all();
        }
    }

    /// Whether writes must still wait for the key.
    pub(crate) fn is_awaited(&self) -> bool {
        matches!(*self.state(), State::Awaited)
    }

    pub(crate) fn key(&self) -> Option<Arc<Key>> {
        match &*self.state() {
            State::Known(key) => Some(key.clone()),
            _ => None,
        }
    }

    /// Blocks the thread until writes are allowed. Returns `None` if MACs are disabled.
    pub(crate) fn wait(&self) -> Result<Option<Arc<Key>>, Closed> {
        let waits = |state: &mut State| matches!(state, State::Awaited);
        let state = self.changed.wait_while(self.state(), waits);
        match &*state.unwrap_or_else(PoisonError::into_inner) {
            State::Known(key) => Ok(Some(key.clone())),
            State::Without => Ok(None),
            State::Awaited | State::Closed => Err(Closed),
        }
    }

    /// Makes all waits fail, if the key is still missing.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        if matches!(*state, State::Awaited) {
            *state = State::Closed;
            self.changed.notify_all();
        }
    }
}

/// The MAC of a snapshot, computed from the snapshot's SHA-256.
pub(crate) fn snapshot_tag(key: &Key, sha256: &[u8; 32]) -> Tag {
    hmac_sha256(key, &[b"conclave/snapshot/v1", sha256])
}

/// The MAC of the rollback detector's file.
pub(crate) fn witness_tag(key: &Key, seen: &[u8]) -> Tag {
    hmac_sha256(key, &[b"conclave/witness/v1", seen])
}

/// The MAC of a Raft log, computed from the log's history digest.
pub(crate) fn log_tag(key: &Key, history: &[u8; 32]) -> Tag {
    hmac_sha256(key, &[b"conclave/raft-log/v1", history])
}
