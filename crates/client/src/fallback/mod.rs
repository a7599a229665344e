//! The state that a client `C` keeps for a missing or unrecorded certificate.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use tokio::sync::Mutex;

#[derive(Clone)]
pub(crate) struct CertificateCare<C> {
    /// Why the client was created without a certificate.
    pub(crate) absence: Option<Arc<str>>,
    pub(crate) fallback: Option<Arc<Fallback<C>>>,
}

pub(crate) struct Fallback<C> {
    pub(crate) run: Box<dyn Fn(C) -> BoxFuture<'static, ()> + Send + Sync>,
    /// The end of the pause after a failure. Locked while the fallback runs.
    pub(crate) not_before: Mutex<Option<Instant>>,
}
