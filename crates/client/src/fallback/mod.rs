//! The state that a client `C` keeps for a missing or unrecorded certificate.

use std::sync::Arc;
use std::time::Instant;

use conclave_pki::TlsMaterial;
use futures::future::BoxFuture;
use tokio::sync::Mutex;

#[derive(Clone)]
pub(crate) struct CertificateCare<C> {
    /// Why the client was created without a certificate.
    pub(crate) absence: Option<Arc<str>>,
    pub(crate) fallback: Option<Arc<Fallback<C>>>,
    pub(crate) load_previous: Option<PairLoader>,
    /// Whether a call ends after a round in which a node had no record of the certificate.
    pub(crate) ends_if_unrecorded: bool,
}

impl<C> CertificateCare<C> {
    pub(crate) const NONE: Self =
        Self { absence: None, fallback: None, load_previous: None, ends_if_unrecorded: false };
}

/// Loads the key and the certificate from before the last renewal, if they are still valid.
pub(crate) type PairLoader = Arc<dyn Fn() -> BoxFuture<'static, Option<TlsMaterial>> + Send + Sync>;

pub(crate) struct Fallback<C> {
    pub(crate) run: Box<dyn Fn(C) -> BoxFuture<'static, ()> + Send + Sync>,
    /// The end of the pause after a failure. Locked while the fallback runs.
    pub(crate) not_before: Mutex<Option<Instant>>,
}
