//! The MACs with which a node authenticates its own disk after a start.
//!
//! Checksums need no key, so an attacker with write access to the disk could forge a valid Raft
//! log. The log, the snapshots and the rollback detector's file therefore carry MACs (HMAC-SHA-256)
//! under the node's own *disk key*. The server stores the disk key encrypted under a secret that
//! derives from the root key. So a *sealed* node, which lacks the root key, cannot check its disk,
//! and its log writes wait in `DiskMac::wait`.
//!
//! The disk may change after the check. So the process keeps digests or keyed tags of the
//! authenticated bytes, and compares each later read with them.
//!
//! An older state of the same disk has valid MACs too. The other voters detect such a rollback: see
//! [`crate::rollback`].

use std::sync::Arc;

use conclave_crypto::{Key, hmac_sha256, sha256};
use parking_lot::{Condvar, Mutex, MutexGuard};

pub(crate) const TAG_BYTES: usize = 32;
/// An HMAC-SHA-256 value.
pub(crate) type MacTag = [u8; TAG_BYTES];

/// The MAC key of one replica's disk. Writers block until the key is known.
#[derive(Debug)]
pub(crate) struct DiskMac {
    state: Mutex<KeyState>,
    changed: Condvar,
    /// Whether the snapshot or the rollback detector's file may lack a MAC under the current key.
    /// Locked while the key changes, and while these files get their MACs.
    pub(crate) has_stale_files: Mutex<bool>,
}

#[derive(Debug)]
enum KeyState {
    /// Nothing may be written yet.
    Pending,
    /// The replica neither writes MACs nor waits for a key: in tests, and while a recovery reads
    /// its source.
    Disabled,
    Known(Arc<Key>),
    /// The log was closed before the key arrived.
    Closed,
}

/// The log was closed before its key was known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closed;

impl DiskMac {
    /// Blocks the log's writes until [`DiskMac::set`] is called.
    pub(crate) fn pending() -> Self {
        Self::new(KeyState::Pending)
    }

    pub(crate) fn with_key(key: Key) -> Self {
        Self::new(KeyState::Known(Arc::new(key)))
    }

    pub(crate) fn disabled() -> Self {
        Self::new(KeyState::Disabled)
    }

    fn new(state: KeyState) -> Self {
        Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
            has_stale_files: Mutex::new(false),
        }
    }

    fn state(&self) -> MutexGuard<'_, KeyState> {
        self.state.lock()
    }

    /// Sets the key for all later writes, and wakes the waiting writers.
    pub(crate) fn set(&self, key: Key) {
        let mut state = self.state();
        if matches!(*state, KeyState::Pending | KeyState::Known(_)) {
            *state = KeyState::Known(Arc::new(key));
            self.changed.notify_all();
        }
    }

    /// Whether writes must still wait for the key.
    pub(crate) fn is_pending(&self) -> bool {
        matches!(*self.state(), KeyState::Pending)
    }

    pub(crate) fn key(&self) -> Option<Arc<Key>> {
        match &*self.state() {
            KeyState::Known(key) => Some(key.clone()),
            _ => None,
        }
    }

    /// Blocks the thread until writes are allowed. Returns `None` if MACs are disabled.
    pub(crate) fn wait(&self) -> Result<Option<Arc<Key>>, Closed> {
        let waits = |state: &mut KeyState| matches!(state, KeyState::Pending);
        let mut state = self.state();
        self.changed.wait_while(&mut state, waits);
        match &*state {
            KeyState::Known(key) => Ok(Some(key.clone())),
            KeyState::Disabled => Ok(None),
            KeyState::Pending | KeyState::Closed => Err(Closed),
        }
    }

    /// Makes all waits fail, if the key is still missing.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        if matches!(*state, KeyState::Pending) {
            *state = KeyState::Closed;
            self.changed.notify_all();
        }
    }
}

/// The MAC of a snapshot, computed from the snapshot's SHA-256.
pub(crate) fn snapshot_mac(key: &Key, sha256: &[u8; 32]) -> MacTag {
    hmac_sha256(key, &[b"conclave/snapshot/v1", sha256])
}

/// The MAC of a snapshot whose node lacks the audit entries in the encoded `gaps`.
pub(crate) fn partial_snapshot_mac(key: &Key, sha256: &[u8; 32], gaps: &[u8]) -> MacTag {
    hmac_sha256(key, &[b"conclave/partial-snapshot/v1", sha256, gaps])
}

/// The MAC of the audit log's boundaries. A replica without MACs uses a checksum.
pub(crate) fn boundaries_mac(key: Option<&Key>, boundaries: &[u8]) -> MacTag {
    let parts: [&[u8]; 2] = [b"conclave/audit-boundaries/v1", boundaries];
    key.map_or_else(|| sha256(&parts), |key| hmac_sha256(key, &parts))
}

/// The MAC of the outline of the audit segment between the encoded `boundaries`.
pub(crate) fn outline_mac(key: &Key, boundaries: &[u8], outline: &[u8]) -> MacTag {
    hmac_sha256(key, &[b"conclave/audit-outline/v1", &sha256(&[boundaries]), outline])
}

/// The MAC of the rollback detector's file.
pub(crate) fn peer_positions_mac(key: &Key, positions: &[u8]) -> MacTag {
    hmac_sha256(key, &[b"conclave/witness/v1", positions])
}

/// The MAC of a Raft log, computed from the log's history digest.
pub(crate) fn log_mac(key: &Key, history: &[u8; 32]) -> MacTag {
    hmac_sha256(key, &[b"conclave/raft-log/v1", history])
}
