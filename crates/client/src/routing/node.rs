//! What a client keeps for each endpoint.

use std::sync::Arc;

use conclave_pki::domain::DomainId;
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::balance::Health;
use crate::{
    connect::{Dialer, Link, NodeRequirements, Tls, link},
    error::ClientError,
    recovery_time::RecoveryTime,
};

pub(crate) struct Node {
    pub(crate) dialer: Arc<Dialer>,
    /// Replaced with the certificate. A running attempt keeps its old connection.
    pub(crate) links: RwLock<Links>,
    /// The results of the health checks.
    pub(crate) health: Mutex<Health>,
}

pub(crate) struct Links {
    /// The link for calls that require an open node.
    open: Arc<Link>,
    /// The link for calls that sealed nodes also serve.
    allowing_sealed: Arc<Link>,
}

impl Links {
    pub(crate) fn new(
        dialer: &Arc<Dialer>,
        tls: &Tls,
        domain: Option<DomainId>,
        recovery_time: &Arc<RecoveryTime>,
    ) -> Result<Self, ClientError> {
        let create = |allow_sealed| {
            link(dialer, tls, NodeRequirements { domain, allow_sealed }, recovery_time)
                .map(Arc::new)
        };
        Ok(Self { open: create(false)?, allowing_sealed: create(true)? })
    }
}

impl Node {
    pub(crate) fn link(&self, allow_sealed: bool) -> Arc<Link> {
        let links = self.links.read();
        Arc::clone(if allow_sealed { &links.allowing_sealed } else { &links.open })
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock()
    }
}
