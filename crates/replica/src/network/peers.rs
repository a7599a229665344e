//! One lazy connection per peer, and the metadata of every call.
//!
//! The server supplies a [`PeerDialer`], which uses mutual TLS in production. Each call names the
//! cluster, the domain and the target's Raft id. A node that took over an address or fell back to
//! an older disk can therefore refuse calls for another node.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::error::Error;
use std::io;
use std::sync::Arc;

use conclave_proto::peer::replication_client::ReplicationClient;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::pace::Pace;
use super::round_trips::RoundTrips;
use crate::config::ReplicaConfig;
use crate::histogram::Histogram;
use crate::liveness::VoterSpace;
use crate::types::{PeerNode, RaftId};

/// The largest message between nodes. An AppendEntries request has at most `APPEND_BYTES` plus one
/// entry.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The limit for cached connections. A domain has fewer members, and addresses rarely change.
const CHANNELS_MAX: usize = 256;

const CLUSTER: &str = "conclave-cluster";
const DOMAIN: &str = "conclave-domain";
const RAFT_ID: &str = "conclave-raft-id";

/// Creates connections to peers.
pub trait PeerDialer: Send + Sync + 'static {
    /// A channel to the node `name` at `addr` (host:port). The channel connects on first use, and
    /// reconnects after a failure.
    fn dial(&self, name: &str, addr: &str) -> Channel;
}

pub(crate) type PeerClient = ReplicationClient<InterceptedService<Channel, TargetInterceptor>>;

/// The connections of one replica.
pub(crate) struct Peers {
    dialer: Arc<dyn PeerDialer>,
    identity: DomainIdentity,
    /// By name and address.
    channels: Mutex<HashMap<(String, String), Channel>>,
    /// Changes when the channels are given up.
    reconnects: watch::Sender<()>,
    /// The nodes that did not answer the last call.
    silent: Mutex<HashSet<RaftId>>,
    /// The round trips of AppendEntries, by the name of the peer.
    round_trips: Mutex<BTreeMap<String, Arc<RoundTrips>>>,
    pub(crate) voter_space: VoterSpace,
    pub(crate) pace: Arc<Pace>,
}

impl Peers {
    pub(crate) fn new(config: &ReplicaConfig, dialer: Arc<dyn PeerDialer>) -> Self {
        Self {
            dialer,
            identity: DomainIdentity::new(&config.cluster, config.domain_id),
            channels: Mutex::default(),
            reconnects: watch::Sender::new(()),
            silent: Mutex::default(),
            round_trips: Mutex::default(),
            voter_space: VoterSpace::default(),
            pace: Arc::default(),
        }
    }

    /// A client of `target`'s replication service.
    pub(crate) fn client(&self, target: RaftId, node: &PeerNode) -> Result<PeerClient, Status> {
        let addressed = self.identity.addressed_to(target)?;
        Ok(ReplicationClient::with_interceptor(self.channel(node), addressed)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Logs when a node stops answering and when it answers again, but not each call in between.
    pub(crate) fn log_reachability(
        &self,
        id: RaftId,
        node: &PeerNode,
        failure: Option<&dyn Error>,
    ) {
        let mut silent = self.silent.lock();
        match failure {
            Some(reason) if silent.insert(id) => {
                tracing::warn!(node = node.name, %reason, "cannot reach a peer, trying again");
            }
            None if silent.remove(&id) => {
                tracing::info!(node = node.name, "the peer is reachable again")
            }
            _ => {}
        }
    }

    pub(crate) fn round_trips_to(&self, node: &PeerNode) -> Arc<RoundTrips> {
        let mut all = self.round_trips.lock();
        if all.len() >= CHANNELS_MAX {
            all.retain(|_, round_trips| Arc::strong_count(round_trips) > 1);
        }
        all.entry(node.name.clone()).or_default().clone()
    }

    pub(crate) fn round_trips(&self) -> BTreeMap<String, Arc<Histogram>> {
        let all = self.round_trips.lock();
        all.iter().map(|(name, times)| (name.clone(), times.histogram.clone())).collect()
    }

    pub(crate) fn reconnect(&self) {
        self.channels.lock().clear();
        self.reconnects.send_replace(());
    }

    /// Tells a lasting stream that its connection was given up.
    pub(crate) fn watch_reconnects(&self) -> watch::Receiver<()> {
        self.reconnects.subscribe()
    }

    fn channel(&self, node: &PeerNode) -> Channel {
        let mut channels = self.channels.lock();
        let key = (node.name.clone(), node.peer.clone());
        if let Some(channel) = channels.get(&key) {
            return channel.clone();
        }
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        let channel = self.dialer.dial(&node.name, &node.peer);
        channels.insert(key, channel.clone());
        channel
    }
}

/// The cluster and the domain that every call to a replica must name.
#[derive(Clone)]
pub struct DomainIdentity {
    cluster: String,
    domain: String,
}

impl DomainIdentity {
    /// The identity of a domain in a cluster.
    pub fn new(cluster: &str, domain_id: [u8; 16]) -> Self {
        let domain = domain_id.iter().map(|byte| format!("{byte:02x}")).collect();
        Self { cluster: cluster.to_owned(), domain }
    }

    /// An interceptor for calls to the node with the Raft id `target`.
    pub fn addressed_to(&self, target: RaftId) -> Result<TargetInterceptor, Status> {
        let ascii = |text: &str| {
            MetadataValue::try_from(text)
                .map_err(|_| Status::internal("the cluster name is not printable ASCII"))
        };
        Ok(TargetInterceptor {
            cluster: ascii(&self.cluster)?,
            domain: ascii(&self.domain)?,
            raft_id: MetadataValue::from(target),
        })
    }

    /// Refuses a call that is not meant for this cluster, domain and Raft id.
    pub fn check(&self, own: RaftId, metadata: &MetadataMap) -> Result<(), Status> {
        let own = own.to_string();
        let expected = [
            ("cluster", CLUSTER, self.cluster.as_str()),
            ("a member of domain", DOMAIN, self.domain.as_str()),
            ("Raft id", RAFT_ID, own.as_str()),
        ];
        for (what, key, value) in expected {
            let got = metadata.get(key).and_then(|got| got.to_str().ok()).unwrap_or("(unnamed)");
            if got != value {
                let message = format!("this node is not {what} {got}");
                return Err(Status::failed_precondition(message));
            }
        }
        Ok(())
    }
}

/// Adds the target's cluster, domain and Raft id to each call.
#[derive(Clone)]
pub struct TargetInterceptor {
    cluster: MetadataValue<Ascii>,
    domain: MetadataValue<Ascii>,
    raft_id: MetadataValue<Ascii>,
}

impl Interceptor for TargetInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert(CLUSTER, self.cluster.clone());
        metadata.insert(DOMAIN, self.domain.clone());
        metadata.insert(RAFT_ID, self.raft_id.clone());
        Ok(request)
    }
}

/// Whether the peer's machine is up, but no process listens on the port. The server's dialer
/// reports a sealed peer (a peer without the root key) in the same way.
pub(crate) fn is_connection_refused(status: &Status) -> bool {
    let mut next = status.source();
    while let Some(error) = next {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        if kind == Some(io::ErrorKind::ConnectionRefused) {
            return true;
        }
        next = error.source();
    }
    false
}
