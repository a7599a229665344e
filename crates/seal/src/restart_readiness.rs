//! Restart readiness: the ways in which a domain could open again if all nodes stopped now.
//!
//! | way | needs |
//! |---|---|
//! | `hsm` | as many working HSMs, KMS keys or key files as node shares are needed, on a majority of the voters |
//! | `operators` | k proved operator shares, and the disk of one node |
//! | `backup` | k proved operator shares, and a recent verified backup of the same generation and history |
//!
//! Only recent evidence counts: a share that nobody has proved counts as lost. Two ways depend on
//! the same operators, so the number of ways is no safety margin. [`assess`] therefore also tries
//! each single loss. A backup on the data disk of a node is lost with that node.

use std::collections::BTreeSet;

use conclave_input::time::DAY_MS;
use conclave_proto::record::{Backups, ShareCheckResult, ShareProofs, VerifiedBackup};
use conclave_proto::v1::{
    BackupState, NodeShareState, NodeShareStatus, OperatorShareStatus, RestartReadiness,
};
use conclave_store::LogIndex;

use crate::approval::CLOCK_SKEW_MS;
use crate::ids::{OperatorGeneration, RaftId};
use crate::membership::LastRecovery;
use crate::operator::share::OperatorSplit;
use crate::shares::seal_kind::SealKind;

/// The names of all ways, the most convenient first.
pub const WAYS: [&str; 3] = ["hsm", "operators", "backup"];
/// How long a successful check of an HSM counts.
pub const HSM_CHECK_AGE_MS_MAX: u64 = DAY_MS;

/// The inputs of [`assess`]: the public records of a domain, the settings and the time.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// Unix time.
    pub now_ms: u64,
    /// How long the proof of an operator share counts.
    pub proof_age_ms_max: u64,
    /// How long a verified backup counts.
    pub backup_age_ms_max: u64,
    /// The generation of the current operator shares.
    pub generation: OperatorGeneration,
    /// k and m of the current operator shares.
    pub split: OperatorSplit,
    /// The id, the name and the seal of each member with a share of the complete dealing.
    pub holders: Vec<(RaftId, String, SealKind)>,
    /// The larger of the dealing's threshold and a majority of the voters.
    pub nodes_needed: usize,
    /// The record with the operators' proofs and the nodes' checks.
    pub proofs: ShareProofs,
    /// The record with the verified backups.
    pub backups: Backups,
    /// Only the backups after this recovery count.
    pub last_recovery: LastRecovery,
    /// A backup up to this index lacks the newest key version.
    pub key_version_after: Option<LogIndex>,
}

/// The usable means to open the domain.
#[derive(Clone, Copy)]
struct Assets {
    operators: usize,
    hsms: usize,
    disks: usize,
    has_backup: bool,
}

/// Finds the ways to open the domain again, and the single losses that would remove all ways.
pub fn assess(evidence: &Evidence) -> RestartReadiness {
    let (operator_shares, node_shares) = (evidence.operator_shares(), evidence.node_shares());
    let newest = evidence.newest_backup();
    let backup = newest.map_or(BackupState::Missing, |newest| evidence.backup_state(newest));
    let hsms = |node: &NodeShareStatus| usize::from(node.state() == NodeShareState::Unwrapped);
    let disks = |node: &NodeShareStatus| usize::from(node.state() != NodeShareState::Damaged);
    let all = Assets {
        operators: operator_shares.iter().filter(|share| share.is_proved).count(),
        hsms: node_shares.iter().map(hsms).sum(),
        disks: node_shares.iter().map(disks).sum(),
        has_backup: backup == BackupState::Fresh,
    };

    let mut losses = Vec::new();
    for share in operator_shares.iter().filter(|share| share.is_proved) {
        let left = Assets { operators: all.operators - 1, ..all };
        losses.push((format!("operator share {}", share.share), left));
    }
    let backup_data_disks = evidence.backup_data_disks();
    for node in &node_shares {
        let left = Assets {
            hsms: all.hsms - hsms(node),
            disks: all.disks - disks(node),
            has_backup: all.has_backup && backup_data_disks != [node.node.as_str()],
            ..all
        };
        losses.push((format!("node {}", node.node), left));
    }
    losses.push(("the backup".to_owned(), Assets { has_backup: false, ..all }));
    let ways = evidence.ways(all);
    losses.retain(|(_, left)| !ways.is_empty() && evidence.ways(*left).is_empty());

    RestartReadiness {
        ways,
        single_losses: losses.into_iter().map(|(name, _)| name).collect(),
        operator_shares,
        node_shares,
        backup: backup.into(),
        backup_ms: newest.map_or(0, |newest| newest.time_ms),
        backup_lacks_key_version: newest
            .zip(evidence.key_version_after)
            .is_some_and(|(newest, after)| newest.log_index <= after.0),
        recovery_ms: Some(evidence.last_recovery.time_ms),
        backup_data_disks,
        ..RestartReadiness::default()
    }
}

impl Evidence {
    fn ways(&self, assets: Assets) -> Vec<String> {
        let has_operators = assets.operators >= usize::from(self.split.threshold());
        let possible = [
            assets.hsms >= self.nodes_needed,
            has_operators && assets.disks > 0,
            has_operators && assets.has_backup,
        ];
        let ways = WAYS.into_iter().zip(possible).filter(|(_, is_possible)| *is_possible);
        ways.map(|(way, _)| way.to_owned()).collect()
    }

    fn operator_shares(&self) -> Vec<OperatorShareStatus> {
        let status = |share: u32| {
            let mut proofs = self.proofs.operators.iter();
            let proof = proofs.find(|it| (it.generation, it.share) == (self.generation.0, share));
            let proved_ms = proof.map_or(0, |proof| proof.signed_ms);
            let is_proved = self.is_recent(proved_ms, self.proof_age_ms_max);
            let valid_until_ms =
                proof.map_or(0, |proof| proof.signed_ms.saturating_add(self.proof_age_ms_max));
            OperatorShareStatus { share, proved_ms, is_proved, valid_until_ms }
        };
        (1..=self.split.shares().into()).map(status).collect()
    }

    fn node_shares(&self) -> Vec<NodeShareStatus> {
        let status = |(raft_id, name, seal): &(RaftId, String, SealKind)| {
            let check = self.proofs.nodes.iter().find(|check| check.raft_id == raft_id.0);
            let checked_ms = check.map_or(0, |check| check.checked_ms);
            let is_recent = self.is_recent(checked_ms, HSM_CHECK_AGE_MS_MAX);
            let state = match (check.map(|check| check.result()), seal) {
                (Some(ShareCheckResult::Damaged), _) => NodeShareState::Damaged,
                (_, SealKind::Operator) => NodeShareState::Stored,
                (Some(ShareCheckResult::HsmFailed), _) => NodeShareState::HsmFailed,
                (Some(ShareCheckResult::Unwrapped), _) if is_recent => NodeShareState::Unwrapped,
                (_, SealKind::Pkcs11 | SealKind::Kms | SealKind::File) => NodeShareState::Unchecked,
            };
            NodeShareStatus { node: name.clone(), state: state.into(), checked_ms }
        };
        self.holders.iter().map(status).collect()
    }

    /// Operators destroy their old shares after a new dealing, so older generations do not count.
    /// The restore of an earlier history would undo the recovery, so such backups do not count either.
    fn newest_backup(&self) -> Option<&VerifiedBackup> {
        self.backups.backups.iter().max_by_key(|it| {
            (self.last_recovery.precedes(it.log_index), it.operator_generation, it.time_ms)
        })
    }

    /// The nodes whose data disks hold the fresh backups, unless such a backup is somewhere else.
    fn backup_data_disks(&self) -> Vec<String> {
        let backups = self.backups.backups.iter();
        let fresh = backups.filter(|it| self.backup_state(it) == BackupState::Fresh);
        let nodes: BTreeSet<&str> = fresh.map(|it| it.data_disk_of.as_str()).collect();
        match nodes.contains("") {
            true => Vec::new(),
            false => nodes.into_iter().map(str::to_owned).collect(),
        }
    }

    fn backup_state(&self, newest: &VerifiedBackup) -> BackupState {
        if !self.last_recovery.precedes(newest.log_index) {
            BackupState::BeforeRecovery
        } else if newest.operator_generation != self.generation.0 {
            BackupState::SharesReplaced
        } else if self.is_recent(newest.time_ms, self.backup_age_ms_max) {
            BackupState::Fresh
        } else {
            BackupState::Old
        }
    }

    /// A time far in the future comes from a wrong clock, and must not count for years.
    fn is_recent(&self, time_ms: u64, age_ms_max: u64) -> bool {
        let oldest = self.now_ms.saturating_sub(age_ms_max).max(1);
        (oldest..=self.now_ms.saturating_add(CLOCK_SKEW_MS)).contains(&time_ms)
    }
}
