//! Gets parts of the audit log from another member. The caller verifies all data against the chain.

use std::ops::Range;
use std::time::Duration;

use conclave_proto::audit::ChainEntry;
use conclave_proto::peer::{FetchChainEntriesRequest, GetSegmentStartRequest};
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tonic::Status;

use crate::audit_log::ChainPosition;
use crate::core::Core;
use crate::types::{Membership, PeerNode, RaftId};

/// The timeout for each message, because a stalled member keeps this node from asking the next.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Another member.
pub(crate) struct HistorySource {
    pub(crate) id: RaftId,
    pub(crate) node: PeerNode,
}

impl HistorySource {
    /// All members except this node.
    pub(crate) fn all(core: &Core, membership: &Membership) -> Vec<Self> {
        let others = membership.nodes().filter(|(id, _)| **id != core.own_id());
        others.map(|(id, node)| Self { id: *id, node: node.clone() }).collect()
    }

    /// The member's claim about the chain before the first entry of `segment`.
    pub(crate) async fn segment_start(
        &self,
        core: &Core,
        segment: u64,
    ) -> Result<ChainPosition, Status> {
        let mut client = core.peers.client(self.id, &self.node)?;
        let call = client.get_segment_start(GetSegmentStartRequest { segment });
        let start = timeout(MESSAGE_TIMEOUT, call).await.map_err(late)??.into_inner();
        let start = ChainPosition::from_proto(&start).filter(|start| start.segment == segment);
        start.ok_or_else(|| Status::internal("the start of the segment is malformed"))
    }

    /// Gives the entries of `range` to `take`, as far as the member sends them.
    pub(crate) async fn read_entries(
        &self,
        core: &Core,
        Range { start: first, end }: Range<u64>,
        mut take: impl FnMut(&ChainEntry) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let mut client = core.peers.client(self.id, &self.node)?;
        let call = client.fetch_chain_entries(FetchChainEntriesRequest { first, end });
        let mut responses = timeout(MESSAGE_TIMEOUT, call).await.map_err(late)??.into_inner();
        while let Some(response) =
            timeout(MESSAGE_TIMEOUT, responses.message()).await.map_err(late)??
        {
            response.entries.iter().try_for_each(&mut take)?;
        }
        Ok(())
    }
}

fn late(_: Elapsed) -> Status {
    Status::deadline_exceeded("timeout while waiting for audit entries")
}
