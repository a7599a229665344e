//! The lease under which a target keeps its fault.
//!
//! A stopped or isolated node hears nothing through Raft. So the node asks each *survivor*, a member
//! without a fault, over a connection that the isolation exempts. The connection proves no root
//! key, and carries only status calls. A survivor can only shorten the lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{NodeStatusRequest, NodeStatusResponse};
use conclave_seal::{DomainId, RaftId};
use conclave_transport::{Certificates, call};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::drill::request::LEASE_MS;
use crate::peer::client::{PeerClient, STATUS_TIMEOUT, look_up_peer};
use crate::peer::dialer::{Dialer, RequiredProof};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a survivor may report a lost quorum, because the fault itself causes an election.
const NO_QUORUM_GRACE: Duration = Duration::from_secs(2);

/// The terms of a fault. The values are public, and a stopped node passes them to its next process.
#[derive(Serialize, Deserialize)]
pub(super) struct FaultLease {
    pub(super) drill_id: String,
    pub(super) duration_ms: u64,
    /// The permanent id, to which calls are addressed.
    pub(super) domain_id: [u8; 16],
    /// The id with which a survivor must prove to be open.
    pub(super) known_id: [u8; 16],
    /// The Raft id of this node.
    pub(super) raft_id: u64,
    pub(super) survivors: Vec<Survivor>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Survivor {
    pub(super) name: String,
    pub(super) peer: String,
    pub(super) raft_id: u64,
}

impl FaultLease {
    /// Checks that every survivor has a quorum and confirms the drill.
    pub(super) async fn confirm(&self, certificates: &Arc<Certificates>) -> Result<(), String> {
        let mut confirmations = Vec::new();
        for survivor in &self.survivors {
            confirmations.push(async move {
                let status = self.ask(survivor, &mut self.dial(survivor, certificates)?).await?;
                status.has_quorum.then_some(()).ok_or(format!("{} has no quorum", survivor.name))
            });
        }
        try_join_all(confirmations).await.map(drop)
    }

    /// Waits for the end of the lease on the monotonic clock, for an abort, or for a second fault.
    /// Returns the reason. Calls `on_quorum` whenever a survivor reports a quorum.
    pub(super) async fn wait_for_end(
        &self,
        certificates: &Arc<Certificates>,
        on_quorum: &(dyn Fn() + Sync),
    ) -> String {
        let duration = Duration::from_millis(self.duration_ms.min(*LEASE_MS.end()));
        let mut watches = Vec::new();
        for survivor in &self.survivors {
            watches.push(self.watch(survivor, certificates, on_quorum));
        }
        match tokio::time::timeout(duration, try_join_all(watches)).await {
            Ok(Err(reason)) => reason,
            _ => "the lease has ended".to_owned(),
        }
    }

    /// Returns only with a reason to end the fault.
    async fn watch(
        &self,
        survivor: &Survivor,
        certificates: &Arc<Certificates>,
        on_quorum: &(dyn Fn() + Sync),
    ) -> Result<(), String> {
        let mut client = self.dial(survivor, certificates)?;
        let mut had_quorum = Instant::now();
        loop {
            if self.ask(survivor, &mut client).await?.has_quorum {
                had_quorum = Instant::now();
                on_quorum();
            } else if had_quorum.elapsed() > NO_QUORUM_GRACE {
                return Err(format!("second fault: {} has no quorum", survivor.name));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn dial(
        &self,
        survivor: &Survivor,
        certificates: &Arc<Certificates>,
    ) -> Result<PeerClient, String> {
        let to = Some((DomainId(self.domain_id), RaftId(survivor.raft_id)));
        let required = RequiredProof::Domain(DomainId(self.known_id));
        let dialer = Dialer::exempt_from_isolation(certificates);
        dialer.client(&survivor.name, &survivor.peer, to, required).map_err(|error| error.message)
    }

    /// The status of a survivor that serves and confirms the drill.
    async fn ask(
        &self,
        Survivor { name, peer, .. }: &Survivor,
        client: &mut PeerClient,
    ) -> Result<NodeStatusResponse, String> {
        look_up_peer(peer).await.map_err(|error| format!("second fault: {error}"))?;
        let status =
            client.node_status(NodeStatusRequest { requester: self.raft_id, is_survey: false });
        match call(STATUS_TIMEOUT, status).await {
            Err(_) => Err(format!("second fault: {name} does not answer as an open node")),
            Ok(status) if !status.is_open() || status.drained => {
                Err(format!("second fault: {name} does not serve"))
            }
            Ok(status) if status.drill_id != self.drill_id => {
                Err(format!("{name} reports the end of the drill"))
            }
            Ok(status) => Ok(status),
        }
    }
}
