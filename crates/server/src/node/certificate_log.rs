//! What a node keeps in memory about certificates: their ends, and their uses outside transactions
//! until a loop commits them. A caller can cause uses at will, so that table has a limit.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use conclave_pki::{Identity, Lifetime};
use parking_lot::{Mutex, MutexGuard};

/// A further certificate waits for its next use.
const USES_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct CertificateLog {
    uses: Mutex<HashMap<[u8; 32], Arc<Identity>>>,
    /// The refusals of certificates outside decisions, since the start.
    pub(crate) refusals: AtomicU64,
    /// Asks the leader to look for expiring certificates ahead of time.
    pub(crate) wants_scan: AtomicBool,
    /// The client certificates in use and near their end. Only the leader counts.
    expiring: Mutex<Option<usize>>,
    /// The calendar's due rows that come from records, by the id of each account. Only the leader counts.
    pub(crate) due_rows: Mutex<BTreeMap<String, usize>>,
    /// The certificate under `[tls]`, as last seen.
    pub(crate) configured: Mutex<Option<Identity>>,
    /// Of the certificate of the XKS listener.
    pub(crate) xks_lifetime: Mutex<Option<Lifetime>>,
}

impl CertificateLog {
    pub(crate) fn note_use(&self, certificate: &Arc<Identity>) {
        let mut uses = lock(&self.uses);
        if uses.len() < USES_MAX {
            uses.entry(*certificate.tbs_sha256()).or_insert_with(|| Arc::clone(certificate));
        }
    }

    pub(crate) fn take_uses(&self) -> Vec<Arc<Identity>> {
        std::mem::take(&mut *lock(&self.uses)).into_values().collect()
    }

    pub(crate) fn expiring(&self) -> Option<usize> {
        *lock(&self.expiring)
    }

    pub(crate) fn set_expiring(&self, count: Option<usize>) {
        *lock(&self.expiring) = count;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
