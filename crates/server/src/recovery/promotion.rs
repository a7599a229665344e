//! `conclave standby promote`: recovers the domain from the disk of a stopped standby, in place.
//!
//! 1. [`Promotion::prepare`] locks the data directory, and authenticates the disk with k operator
//!    shares. The lock keeps the standby stopped.
//! 2. [`Promotion::survey`] asks the other members, and judges their answers.
//! 3. [`Promotion::commit`] builds the recovered domain, and moves the old files aside.
//!
//! Until `conclave recover finish`, the promotion can be repeated, and then starts from the old
//! files again.
//!
//! - The old files move into a folder of the data directory, which may be a mount point. The new
//!   domain is built first, and no node starts between the two renames.
//! - The audit segments are copied, not linked. The node appends to the last segment, and refuses
//!   links as tampering.
//!
//! `Members` keeps the end of the source: the size and the hash of its audit log. An old disk with
//! that hash has exactly the lost entries after it. Otherwise a leader has replaced the source's
//! uncommitted entries, and `standby lost-changes` lists everything after the source's commit
//! index.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_backup::Repository;
use conclave_history::JournalOptions;
use conclave_proto::record::Member;
use conclave_replica::fence::boot_time;
use conclave_replica::fence::verdict::{
    LogPosition, MemberAnswer, Obstacle, QUIET_PERIOD, Verdict, judge,
};
use conclave_replica::recovery::SourceContents;
use conclave_seal::membership::{RecoveryCheck, SurvivalGoal};
use conclave_seal::{DomainId, RaftId};
use futures::future::join_all;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::data_dir::{DataDir, renewed_tls};
use crate::peer::client::look_up_peer;
use crate::peer::credentials::Credentials;
use crate::peer::dialer::Dialer;
use crate::recovery::begin::{RecoveredDataDir, stage};
use crate::recovery::error::RecoverError;
use crate::recovery::journal::collect_saved_keys;
use crate::recovery::key_stores::{NeededStores, list_needed_stores};
use crate::recovery::saved_keys::SavedKeys;
use crate::recovery::source::{
    LockedSource, OpenedSource, RecoveryInput, SourceSummary, operator_record, roster,
};
use crate::recovery::survey::Surveyor;
use crate::recovery::target::{RecoveryOptions, Target};

/// A standby whose data directory is locked and authenticated.
pub struct Promotion {
    target: Target,
    dir: DataDir,
    /// When the standby was locked, or the operators last confirmed that members are switched off.
    quiet_since: Instant,
    /// The Raft id of the domain in the data directory. An earlier run has made the id differ from
    /// the Raft id of the source.
    present_id: u64,
    opened: OpenedSource,
    others: Vec<Member>,
}

/// The answers of the other members.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The end of the standby's own log.
    pub own_log: LogPosition,
    /// All other voters.
    pub members: Vec<MemberAnswer>,
    /// The errors for the members that could not be asked, because their names have no address.
    pub lookup_errors: Vec<String>,
    /// Whether the promotion may go ahead.
    pub verdict: Result<Verdict, Obstacle>,
}

impl Promotion {
    /// Locks and checks the standby that is configured in `config`.
    ///
    /// # Errors
    /// If the node runs, is no standby, or is outside the allowed regions, or if the shares do not
    /// authenticate its disk.
    pub async fn prepare(
        config: &Path,
        operator_shares: &[Zeroizing<String>],
        options: &RecoveryOptions,
    ) -> Result<Self, RecoverError> {
        let target = Target::load(config, options)?;
        let path = target.config.data_dir.clone();
        check_owner(&path)?;
        let (dir, quiet_since) = (DataDir::open(&path)?, Instant::now());
        let present = dir.settle_promotion()?.ok_or(RecoverError::NoDomain(path))?;
        let present_id = present.raft_id;
        let (locked, contents) =
            read_source(&dir, LockedSource::of_locked(present), options.add_region.is_some())
                .await?;
        let summary = locked.summarize(&contents)?;
        if summary
            .terms
            .placement
            .as_ref()
            .is_none_or(|it| it.goal() != Some(SurvivalGoal::Standby))
        {
            return Err(RecoverError::NoStandbyGoal);
        }
        let (own, others): (Vec<_>, Vec<_>) = roster(&contents)?
            .voters()
            .iter()
            .cloned()
            .partition(|it| it.raft_id == summary.raft_id);
        if own.iter().all(|member| member.name != target.name) {
            return Err(RecoverError::NotAVoter(target.name));
        }
        if others.is_empty() {
            return Err(RecoverError::OnlyMember(target.name));
        }
        target.check(&summary)?;
        let opened = locked.authenticate(contents, operator_shares)?;
        target.check_rules(&opened)?;
        Ok(Self { target, dir, quiet_since, present_id, opened, others })
    }

    /// The contents of the standby's disk.
    pub fn summary(&self) -> &SourceSummary {
        &self.opened.summary
    }

    /// Reads the changes and keys that the standby lacks from the key journal. The promotion adds those
    /// of the last call.
    ///
    /// # Errors
    /// See [`read_saved_keys`](super::read_saved_keys).
    pub async fn read_saved_keys(
        &mut self,
        repositories: &[&Repository],
        operator_shares: &[Zeroizing<String>],
        options: &JournalOptions,
    ) -> Result<Arc<SavedKeys>, RecoverError> {
        let saved =
            collect_saved_keys(&self.opened, repositories, operator_shares, options).await?;
        Ok(Arc::clone(self.target.options.saved_keys.insert(Arc::new(saved))))
    }

    /// The key stores that the promoted node needs, after the last [`Self::read_saved_keys`].
    pub fn key_stores(&self) -> NeededStores {
        match &self.target.options.saved_keys {
            Some(saved) => saved.key_stores.clone(),
            None => list_needed_stores(&self.opened),
        }
    }

    /// Where [`Self::commit`] leaves the standby's old files.
    pub fn old_files(&self) -> PathBuf {
        self.dir.old_files(self.summary().raft_id)
    }

    /// Makes the next survey wait again. Members that were switched off a moment ago may have just
    /// reported their quorum to a fenced member, which would then lift its fence after the survey.
    pub fn restart_quiet_period(&mut self) {
        self.quiet_since = Instant::now();
    }

    /// Asks every other member, once the standby has been stopped for [`QUIET_PERIOD`].
    ///
    /// # Errors
    /// If the standby's TLS files are unusable.
    pub async fn survey(&self) -> Result<Survey, RecoverError> {
        let OpenedSource { contents, summary, roots, .. } = &self.opened;
        let credentials = Credentials::new(self.target.name.clone());
        for (epoch, root) in roots {
            credentials.insert(*epoch, root.duplicate());
        }
        let config = &self.target.config;
        let certificates = renewed_tls::load_certificates(&config.tls, &config.data_dir)?;
        let cluster = self.target.cluster.clone();
        let domain = DomainId(summary.domain_id);
        let raft_id = RaftId(summary.raft_id);
        let operators = operator_record(contents)?;
        let surveyor = Surveyor {
            dialer: Dialer::new(Arc::new(certificates), cluster, Arc::new(credentials)),
            domain,
            raft_id,
            recoveries: RecoveryCheck::new(domain, raft_id, &roster(contents)?, operators),
        };
        tokio::time::sleep_until(self.quiet_since + QUIET_PERIOD).await;
        // A slow name server must not make a living member silent.
        let lookups = join_all(self.others.iter().map(|member| look_up_peer(&member.peer))).await;
        let lookup_errors =
            lookups.into_iter().filter_map(|it| Some(it.err()?.to_string())).collect();
        let began = boot_time();
        let members = join_all(self.others.iter().map(|member| surveyor.ask(member, began))).await;
        let (leader, index) = (contents.last.leader_id, contents.last.index);
        let own_log = LogPosition { term: leader.term, leader: leader.node_id, index };
        let verdict = judge((summary.raft_id, own_log), &members, &contents.voter_sets);
        Ok(Survey { own_log, members, lookup_errors, verdict })
    }

    /// Promotes the standby. Call this method only with the `verdict` of the last survey, and after
    /// the operators have confirmed a [`Verdict::MayLoseWrites`].
    ///
    /// # Errors
    /// After an error, the old files are intact, and the promotion can be repeated.
    pub async fn commit(self, verdict: &Verdict) -> Result<RecoveredDataDir, RecoverError> {
        let created = stage(&self.dir, &self.target, &self.opened, Some(verdict)).await?;
        self.dir.move_aside(self.present_id)?;
        self.dir.install_unfinished()?;
        Ok(created)
    }
}

/// Reads the standby's disk: the `present` domain, or the old files of an unfinished promotion.
async fn read_source(
    dir: &DataDir,
    present: LockedSource,
    with_rules: bool,
) -> Result<(LockedSource, SourceContents), RecoverError> {
    let contents = present.read(with_rules).await?;
    let is_member = roster(&contents)?.voter(present.raft_id).is_some();
    let recovered = present.dir.as_ref().and_then(|dir| dir.recovered.as_ref());
    let Some(recovered) = recovered.filter(|_| !is_member) else { return Ok((present, contents)) };
    let old_files = dir.old_files(recovered.source_raft_id);
    if !old_files.is_dir() {
        return Err(RecoverError::RecoveryPending);
    }
    let old = LockedSource::open(&RecoveryInput::DataDir(old_files))?;
    let contents = old.read(with_rules).await?;
    Ok((old, contents))
}

/// Refuses to create files that the node's user could not read.
fn check_owner(data_dir: &Path) -> Result<(), RecoverError> {
    let Ok(found) = data_dir.join("lock").metadata().or_else(|_| data_dir.metadata()) else {
        return Err(RecoverError::NoDomain(data_dir.to_owned()));
    };
    match found.uid() == rustix::process::geteuid().as_raw() {
        true => Ok(()),
        false => Err(RecoverError::OtherOwner { path: data_dir.to_owned(), uid: found.uid() }),
    }
}
