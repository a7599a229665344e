//! Reads the records for *restart readiness*: the ways in which the domain could open again if all
//! nodes stopped now. The records are public, so a sealed node has an answer too.

use std::time::Duration;

use conclave_history::JournalTerms;
use conclave_proto::record::{Member, ShareCheckResult, ShareProofs};
use conclave_proto::v1::{BackupState, JournalStatus, NodeStatus, RestartReadiness, SealedCause};
use conclave_seal::RaftId;
use conclave_seal::restart_readiness::{Evidence, assess};
use conclave_seal::rules::{self, RestartNeeds};
use conclave_store::{ReadError, View, Write, public};
use prost::Message;

use crate::config::Config;
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;
use crate::key_journal::read_journal_status;
use crate::unsaved_changes::SaveProgress;

impl HostedDomain {
    /// The restart readiness according to the records applied here. `None` before init.
    ///
    /// A sealed node cannot record a failed check. So a failed HSM or KMS in the status of this
    /// node or in `nodes` overrides a recorded success.
    pub(crate) fn restart_readiness(
        &self,
        config: &Config,
        nodes: &[NodeStatus],
    ) -> Result<Option<RestartReadiness>, ReadError> {
        let Some(operator) = self.operator_key()? else { return Ok(None) };
        let Some(epochs) = self.share_epochs()? else { return Ok(None) };
        let Some(roster) = self.known_roster()? else { return Ok(None) };
        let members = roster.share_holders();
        let needs = rules::restart_needs(&epochs, members.iter().map(|it| RaftId(it.raft_id)));
        let RestartNeeds { count, among } = needs.unwrap_or_default();
        let needed = members.iter().filter(|member| among.contains(&RaftId(member.raft_id)));
        // With a member that has no share of the complete dealing, only the newest one is certain.
        let dealing = if count == 0 { &epochs.complete } else { epochs.newest() };
        let holder = |member: &Member| {
            let raft_id = RaftId(member.raft_id);
            Some((raft_id, member.name.clone(), dealing.holder(raft_id)?.acknowledged?))
        };
        let is_failure = |cause| {
            matches!(
                cause,
                SealedCause::HsmFails | SealedCause::KmsFails | SealedCause::KeyFileFails
            )
        };
        let failing = nodes.iter().filter(|node| is_failure(node.why_sealed()));
        let mut failing: Vec<u64> = failing.map(|node| node.raft_id).collect();
        if !self.is_open() && is_failure(self.obstacle()) {
            failing.push(self.raft_id().0);
        }
        let now_ms = self.best_time_ms();
        let mut proofs: ShareProofs =
            self.public_record(&public::SHARE_PROOFS)?.unwrap_or_default();
        for check in &mut proofs.nodes {
            if check.result() == ShareCheckResult::Unwrapped && failing.contains(&check.raft_id) {
                check.set_result(ShareCheckResult::HsmFailed);
                check.checked_ms = now_ms;
            }
        }
        let key_version_after = self.public_record(&public::NEWEST_KEY_VERSION)?;
        let (journal, progress) = self.read_journal_progress()?;
        // The journal has the newer versions then, and reports those that wait.
        let is_journaled =
            JournalTerms::read(&self.replica.view())?.is_some() && !journal.awaits_backup;
        let readiness = assess(&Evidence {
            now_ms,
            proof_age_ms_max: millis(config.restart_readiness.proof_age_max),
            backup_age_ms_max: millis(config.restart_readiness.backup_age_max),
            generation: operator.generation,
            split: operator.split,
            holders: members.iter().filter_map(holder).collect(),
            nodes_needed: usize::from(dealing.threshold).max(members.len() / 2 + 1),
            proofs,
            backups: self.public_record(&public::VERIFIED_BACKUPS)?.unwrap_or_default(),
            last_recovery: roster.last_recovery(),
            key_version_after: key_version_after.filter(|_| !is_journaled),
        });
        // A node without a quorum cannot know that nothing has changed since its last entry.
        let known_ms =
            if self.replica.has_quorum() { now_ms } else { self.replica.view().state().time().0 };
        let has_backup = matches!(readiness.backup(), BackupState::Fresh | BackupState::Old);
        let restorable_until_ms =
            Some(match progress.and_then(|it| it.restorable_until_ms(known_ms)) {
                _ if self.journal.is_superseded() => 0,
                Some(_) if self.journal.lacks_repository() => 0,
                Some(until_ms) => until_ms,
                None if has_backup => readiness.backup_ms,
                None => 0,
            });
        Ok(Some(RestartReadiness {
            journal: Some(journal),
            restorable_until_ms,
            nodes_needed: u32::try_from(count).unwrap_or(u32::MAX),
            nodes_needed_among: needed.map(|member| member.name.clone()).collect(),
            ..readiness
        }))
    }

    fn read_journal_progress(&self) -> Result<(JournalStatus, Option<SaveProgress>), ReadError> {
        let view = self.replica.view();
        let mut status = read_journal_status(&view)?;
        let progress = SaveProgress::read(&view)?;
        if let Some(progress) = &progress {
            progress.add_to(&mut status, &view)?;
        }
        Ok((status, progress))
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
        let id = public::SHARE_PROOFS.id;
        let (proofs, guard) = {
            let view = self.replica.view();
            (public::SHARE_PROOFS.read(&view).unwrap_or(None), view.guard(&id))
        };
        let mut proofs = proofs.unwrap_or_default();
        edit(&mut proofs);
        (Write::put(id, proofs.encode_to_vec()), Guards::from([(id, guard)]))
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
