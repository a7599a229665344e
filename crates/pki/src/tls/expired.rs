//! Tells a listener whose expired certificate a handshake has refused.
//!
//! The error of rustls has no room for the certificate, and another error would change the alert.
//! rustls calls a verifier on the thread that drives the handshake, so a thread-local carries the
//! identity.

use std::cell::Cell;

use rustls_pki_types::{CertificateDer, UnixTime};

use crate::identity::Identity;
use crate::name::ClusterName;
use crate::path::{ChainError, Trust, Usage};

thread_local! {
    static EXPIRED: Cell<Option<Identity>> = const { Cell::new(None) };
}

/// Runs `step`, a synchronous part of a server's handshake. Also returns the client's identity, if
/// the step has refused a certificate of this cluster that was valid until its end. The handshake
/// ends before the client proves to have the certificate's key.
pub fn watch_for_expired<T>(step: impl FnOnce() -> T) -> (T, Option<Identity>) {
    EXPIRED.set(None);
    let output = step();
    (output, EXPIRED.take())
}

/// Verifies the chain of a client, and reports an expired certificate to [`watch_for_expired`].
pub(crate) fn verify_client_chain(
    trust: &Trust,
    cluster: &ClusterName,
    (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
    now: UnixTime,
) -> Result<(), ChainError> {
    let verified = trust.verify(leaf, intermediates, Usage::Client, now);
    // The dates are checked before the signatures, so anybody can cause this error.
    if let Err(ChainError::Expired { not_after, .. }) = &verified
        && trust.verify(leaf, intermediates, Usage::Client, *not_after).is_ok()
    {
        EXPIRED.set(Identity::from_der(leaf).ok().filter(|found| found.cluster() == cluster));
    }
    verified
}
