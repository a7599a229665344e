//! Reads the records for *restart readiness*: the ways in which the domain could open again if all
//! nodes stopped now. The records are public, so a sealed node has an answer too.

use std::time::Duration;

use conclave_proto::record::{Member, ShareProofs};
use conclave_proto::v1::RestartReadiness;
use conclave_seal::RaftId;
use conclave_seal::restart_readiness::{Evidence, assess};
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message;

use crate::config::Config;
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

impl HostedDomain {
    /// The restart readiness according to the records applied here. `None` before init.
    pub(crate) fn restart_readiness(&self, config: &Config) -> Option<RestartReadiness> {
        let (operator, dealing) = (self.operator_key()?, self.share_epochs()?.complete);
        let members = self.members()?.members;
        let holder = |member: &Member| {
            let raft_id = RaftId(member.raft_id);
            Some((raft_id, member.name.clone(), dealing.holder(raft_id)?.acknowledged?))
        };
        Some(assess(&Evidence {
            now_ms: self.best_time_ms(),
            proof_age_ms_max: millis(config.restart_readiness.proof_age_max),
            backup_age_ms_max: millis(config.restart_readiness.backup_age_max),
            generation: operator.generation,
            split: operator.split,
            holders: members.iter().filter_map(holder).collect(),
            nodes_needed: usize::from(dealing.threshold).max(members.len() / 2 + 1),
            proofs: self.public_record(Kind::ShareProofs).unwrap_or_default(),
            backups: self.public_record(Kind::Backups).unwrap_or_default(),
        }))
    }

    /// The cluster time, or the local clock without a quorum. After a restart, the cluster time of
    /// a sealed node lacks the whole downtime.
    pub(crate) fn best_time_ms(&self) -> u64 {
        let cluster_ms = self.replica.now_ms().filter(|_| self.replica.has_quorum());
        cluster_ms.unwrap_or_else(|| self.replica.own_clock_ms())
    }

    /// Prepares a guarded change of the share proofs. An unreadable record counts as empty, because
    /// operators and nodes can repeat every proof.
    pub(crate) fn edit_share_proofs(&self, edit: impl FnOnce(&mut ShareProofs)) -> (Write, Guards) {
        let id = RecordId::singleton(Kind::ShareProofs);
        let (blob, guard) = {
            let view = self.replica.view();
            (view.blob(&id).ok().flatten(), view.guard(&id))
        };
        let proofs = blob.and_then(|blob| ShareProofs::decode(blob.as_ref()).ok());
        let mut proofs = proofs.unwrap_or_default();
        edit(&mut proofs);
        (Write::put(id, proofs.encode_to_vec()), Guards::from([(id, guard)]))
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
