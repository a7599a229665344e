//! What a node keeps in memory about its links: the connections, and the numbers for the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_client::Endpoint;
use conclave_kms::KeyId;
use conclave_kms::links::LinkPeer;
use conclave_pki::Lifetime;
use conclave_proto::link::Sender;
use conclave_proto::link::links_client::LinksClient;
use conclave_proto::v1::FindingKind;
use conclave_seal::DomainId;
use parking_lot::{Mutex, MutexGuard};
use tonic::transport::Channel;

/// A single TLS connection to an open node of a linked domain. The channel never reconnects, so
/// `peer` describes the receiver of every message.
pub(crate) struct LinkConnection {
    pub(crate) client: LinksClient<Channel>,
    pub(crate) endpoint: Endpoint,
    pub(crate) peer: LinkPeer,
    /// Our proof for this connection.
    pub(crate) sender: Sender,
    pub(crate) terms: ConnectionTerms,
    pub(crate) opened: Instant,
}

/// The facts that a connection rests on. A change of any fact needs a new connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionTerms {
    /// Our newest domain id.
    pub(crate) own_id: DomainId,
    pub(crate) approved_id: DomainId,
    /// The digest of the link's TLS files. `None`: the node's own certificate.
    pub(crate) tls_digest: Option<[u8; 32]>,
    /// The hash of the node's own certificate, if the link uses it and the issuing CA has made it.
    /// Such a certificate ends soon, and the other domain then closes the connection.
    pub(crate) renewed_sha256: Option<[u8; 32]>,
}

/// The state of a link that only the leader knows.
#[derive(Clone, Copy, Default)]
pub(crate) struct LinkHealth {
    /// Whether both sides are active, and the last greeting has worked.
    pub(crate) is_up: bool,
    pub(crate) waiting_changes: u32,
    pub(crate) oldest_change: Duration,
    /// The Unix time in seconds at which the certificate in the link's TLS files is due for renewal.
    pub(crate) renew_after: Option<i64>,
    /// Of the certificate in these files that ends first.
    pub(crate) lifetime: Option<Lifetime>,
}

/// The state of one link on this node.
#[derive(Default)]
pub(crate) struct LinkSlot {
    connection: Mutex<Option<Arc<LinkConnection>>>,
    /// Held while connecting, so concurrent callers share a connection.
    pub(crate) dialing: tokio::sync::Mutex<()>,
    health: Mutex<Option<LinkHealth>>,
}

impl LinkSlot {
    /// The connection, whose last call has worked.
    pub(crate) fn connection(&self) -> Option<Arc<LinkConnection>> {
        lock(&self.connection).clone()
    }

    pub(crate) fn set_connection(&self, connection: Option<Arc<LinkConnection>>) {
        *lock(&self.connection) = connection;
    }

    /// Forgets `failed`, unless a newer connection has replaced it. Running calls go on.
    pub(crate) fn discard(&self, failed: &Arc<LinkConnection>) {
        lock(&self.connection).take_if(|current| Arc::ptr_eq(current, failed));
    }

    pub(crate) fn update_health(&self, update: impl FnOnce(&mut LinkHealth)) {
        update(lock(&self.health).get_or_insert_default());
    }

    pub(crate) fn clear_health(&self) {
        *lock(&self.health) = None;
    }
}

/// The keys with the same finding.
#[derive(Clone, Default)]
pub(crate) struct AffectedKeys {
    pub(crate) count: usize,
    /// The keys with the lowest ids.
    pub(crate) first: Vec<KeyId>,
}

/// The result of a survey of all keys, by the kind and the subject of the finding.
pub(crate) type KeySurvey = BTreeMap<(FindingKind, String), AffectedKeys>;

/// The state of all links on this node.
#[derive(Default)]
pub(crate) struct LinkTable {
    /// By the name of the link. Only the name of a link record may create a slot.
    slots: Mutex<BTreeMap<String, Arc<LinkSlot>>>,
    /// Empty unless this node leads.
    survey: Mutex<Arc<KeySurvey>>,
}

impl LinkTable {
    pub(crate) fn slot(&self, name: &str) -> Arc<LinkSlot> {
        Arc::clone(lock(&self.slots).entry(name.to_owned()).or_default())
    }

    /// Forgets the connections that were opened at least `age` ago.
    pub(crate) fn close_older_than(&self, age: Duration) {
        for slot in lock(&self.slots).values() {
            lock(&slot.connection).take_if(|connection| connection.opened.elapsed() >= age);
        }
    }

    pub(crate) fn survey(&self) -> Arc<KeySurvey> {
        Arc::clone(&lock(&self.survey))
    }

    pub(crate) fn set_survey(&self, survey: KeySurvey) {
        *lock(&self.survey) = Arc::new(survey);
    }

    /// The links that this node serves as the leader.
    pub(crate) fn health(&self) -> Vec<(String, LinkHealth)> {
        let slots = lock(&self.slots);
        slots
            .iter()
            .filter_map(|(name, slot)| Some((name.clone(), (*lock(&slot.health))?)))
            .collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
