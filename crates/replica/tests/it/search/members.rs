//! Changes the voters as the server does: guarded by the record of the members.

use std::collections::BTreeMap;
use std::time::Instant;

use conclave_replica::{MembershipError, PeerNode, Replica};
use conclave_store::{Kind, RecordId, View, Write, member_change};

use super::load::{Load, Outcome};
use crate::common::encrypted_entry;

#[derive(Clone)]
pub struct VoterChange {
    /// The voters afterwards, in ascending order.
    pub voters: Vec<u64>,
    /// Those that are no voters yet.
    pub joiners: BTreeMap<u64, PeerNode>,
}

impl VoterChange {
    /// Makes one attempt through `via`.
    pub async fn request(
        &self,
        load: &Load,
        via: &Replica,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let record = RecordId::singleton(Kind::Members);
        let guards = BTreeMap::from([(record, via.view().guard(&record))]);
        for (id, peer) in &self.joiners {
            via.add_learner(*id, peer.clone(), &guards, deadline).await?;
        }
        let number = load.begin();
        let write = Write::put(record, number.to_be_bytes().to_vec());
        let change = member_change(&[write], encrypted_entry(number)).unwrap();
        let result = via.change_members(&self.voters, change, &guards, deadline).await;
        let outcome = match result {
            Ok(log_index) => Outcome::Committed { log_index, position: 0 },
            Err(MembershipError::OutcomeUnknown(_)) => Outcome::Unknown,
            Err(_) => Outcome::NoEffect,
        };
        load.finish(number, outcome);
        result.map(drop)
    }

    /// Whether `node` has applied the whole change. A change that is only in its log could still be
    /// lost.
    pub fn is_done_at(&self, node: &Replica) -> bool {
        let status = node.status();
        let is_applied = status.last_log_index == Some(status.applied_index);
        is_applied && !status.is_joint && status.voters == self.voters
    }
}
