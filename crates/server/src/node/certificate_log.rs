//! The uses and the refusals of certificates outside transactions, until a loop commits them.
//!
//! A caller can cause both at will, so both tables have a limit, and repetitions only count.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use conclave_kms::certificates::CertificateRefusal;
use conclave_pki::Identity;
use conclave_transport::RemoteAddress;
use tracing::warn;

/// A further certificate waits for its next use.
const USES_MAX: usize = 10_000;
/// The refused certificates of one [`REFUSAL_INTERVAL`]. Further refusals are only counted.
const REFUSED_MAX: usize = 64;
/// The least time between two audit entries for the same certificate.
pub(crate) const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

/// The refusals of one certificate since its last audit entry. The last refusal gives the details.
#[derive(Clone)]
pub(crate) struct Refusals {
    pub(crate) certificate: Arc<Identity>,
    pub(crate) reason: CertificateRefusal,
    /// `api` or `peer`.
    pub(crate) listener: &'static str,
    pub(crate) remote: RemoteAddress,
    pub(crate) count: u64,
    due: Instant,
}

#[derive(Default)]
pub(crate) struct CertificateLog {
    uses: Mutex<HashMap<[u8; 32], Arc<Identity>>>,
    refused: Mutex<HashMap<[u8; 32], Refusals>>,
    /// The refusals that have found the table full, and have no audit entry yet.
    pub(crate) unlisted_refusals: AtomicU64,
    /// All refusals since the start.
    pub(crate) refusals: AtomicU64,
    /// Asks the leader to look for expiring certificates ahead of time.
    pub(crate) wants_scan: AtomicBool,
    /// The client certificates in use and near their end. Only the leader counts.
    expiring: Mutex<Option<usize>>,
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

    pub(crate) fn note_refusal(
        &self,
        certificate: &Arc<Identity>,
        reason: CertificateRefusal,
        listener: &'static str,
        remote: RemoteAddress,
    ) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let mut refused = lock(&self.refused);
        if let Some(known) = refused.get_mut(certificate.tbs_sha256()) {
            (known.reason, known.listener, known.remote) = (reason, listener, remote);
            known.count += 1;
        } else if refused.len() < REFUSED_MAX {
            warn!(%certificate, listener, %remote, %reason, "refused a certificate");
            let (certificate, due) = (Arc::clone(certificate), Instant::now());
            let key = *certificate.tbs_sha256();
            refused.insert(key, Refusals { certificate, reason, listener, remote, count: 1, due });
        } else {
            self.unlisted_refusals.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The refusals that need an audit entry by `now`. Forgets the certificates that have been quiet.
    pub(crate) fn due_refusals(&self, now: Instant) -> Vec<Refusals> {
        let mut refused = lock(&self.refused);
        refused.retain(|_, it| it.count > 0 || it.due > now);
        refused.values().filter(|it| it.due <= now).cloned().collect()
    }

    pub(crate) fn mark_audited(&self, audited: &Refusals, now: Instant) {
        if let Some(known) = lock(&self.refused).get_mut(audited.certificate.tbs_sha256()) {
            known.count = known.count.saturating_sub(audited.count);
            known.due = now + REFUSAL_INTERVAL;
        }
    }

    pub(crate) fn expiring(&self) -> Option<usize> {
        *lock(&self.expiring)
    }

    pub(crate) fn set_expiring(&self, count: Option<usize>) {
        *lock(&self.expiring) = count;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
