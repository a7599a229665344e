//! How a node recognizes its own log and snapshot after a start.
//!
//! Whoever can write to the disk of a stopped node can write a sound Raft log, because checksums need no key. So the
//! log and the snapshots carry message authentication codes (HMAC-SHA-256). The key is in the memory of the node, and
//! on the disk only under the node's share of the root key. A sealed node therefore cannot check its disk, and writes
//! nothing: the log waits for the key.
//!
//! The disk may change after this check. So the process keeps digests of the authenticated bytes, and compares each later
//! read with these digests.
//!
//! An older state of the same disk has valid codes. The other voters recognize an older state: see `returning`.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use conclave_crypto::{Key, hmac_sha256};

/// Bytes of a message authentication code.
pub(crate) const TAG_BYTES: usize = 32;
/// A message authentication code.
pub(crate) type Tag = [u8; TAG_BYTES];

/// The key of one replica's disk, which many wait for.
#[derive(Debug)]
pub(crate) struct DiskMac {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
enum State {
    /// Nothing may be written yet.
    Awaited,
    /// Written without codes, for disks whose reader cannot have a key.
    Without,
    Known(Arc<Key>),
    /// The log closes, and the key never came.
    Closed,
}

/// The log was closed before its key was known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closed;

impl DiskMac {
    /// The log waits for its key.
    pub(crate) fn awaited() -> Self {
        Self::new(State::Awaited)
    }

    /// The key is known already.
    pub(crate) fn known(key: Key) -> Self {
        Self::new(State::Known(Arc::new(key)))
    }

    /// The disk has no codes.
    pub(crate) fn without() -> Self {
        Self::new(State::Without)
    }

    fn new(state: State) -> Self {
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the waiting. What is written from now on has codes under `key`.
    pub(crate) fn set(&self, key: Key) {
        let mut state = self.state();
        if matches!(*state, State::Awaited | State::Known(_)) {
            *state = State::Known(Arc::new(key));
            self.changed.notify_all();
        }
    }

    /// Whether nothing may be written yet.
    pub(crate) fn is_awaited(&self) -> bool {
        matches!(*self.state(), State::Awaited)
    }

    /// The key, if there is one by now.
    pub(crate) fn key(&self) -> Option<Arc<Key>> {
        match &*self.state() {
            State::Known(key) => Some(key.clone()),
            _ => None,
        }
    }

    /// Waits until something may be written. None: without codes. Blocks the thread.
    pub(crate) fn wait(&self) -> Result<Option<Arc<Key>>, Closed> {
        let waits = |state: &mut State| matches!(state, State::Awaited);
        let state = self.changed.wait_while(self.state(), waits);
        match &*state.unwrap_or_else(PoisonError::into_inner) {
            State::Known(key) => Ok(Some(key.clone())),
            State::Without => Ok(None),
            State::Awaited | State::Closed => Err(Closed),
        }
    }

    /// Nobody waits any longer.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        if matches!(*state, State::Awaited) {
            *state = State::Closed;
            self.changed.notify_all();
        }
    }
}

/// The code of a snapshot with this SHA-256.
pub(crate) fn snapshot_tag(key: &Key, sha256: &[u8; 32]) -> Tag {
    hmac_sha256(key, &[b"conclave/snapshot/v1", sha256])
}

/// The code of what this node saw of the other disks.
pub(crate) fn witness_tag(key: &Key, seen: &[u8]) -> Tag {
    hmac_sha256(key, &[b"conclave/witness/v1", seen])
}

/// The code of a Raft log with this history.
pub(crate) fn log_tag(key: &Key, history: &[u8; 32]) -> Tag {
    hmac_sha256(key, &[b"conclave/raft-log/v1", history])
}
