//! `conclave recover begin`: builds the data directory of the recovered node. Runs offline, after
//! the permanent loss of a quorum, from the disk of one member or from a snapshot:
//!
//! 1. Check that the source still matches the summary that the operators have seen, and that the
//!    node is in an allowed region.
//! 2. Combine k *operator shares* (the Shamir shares that people hold) into the operator key, and
//!    decrypt the root keys in the source's records.
//! 3. For a disk, verify the MACs of the log and the snapshot. The *disk key* for the MACs is in
//!    the node's share file, encrypted under a key derived from the root key.
//! 4. Rebuild the state with the replayed changes, as a Raft group of one node, under a new disk key.
//! 5. Store the salvaged keys, if any.
//! 6. Store the new disk key encrypted under each root key, and move the directory into place.

use std::borrow::Cow;
use std::ops::Range;
use std::path::{Path, PathBuf};

use conclave_crypto::{Key, SystemEntropy};
use conclave_input::time::now_ms;
use conclave_proto::seal::{Recovered, RecoveredDiskKey, ReplayedChanges};
use conclave_replica::fence::verdict::Verdict;
use conclave_replica::recovery::{self, RecoveryError};
use conclave_replica::{ApplyError, PeerNode};
use conclave_seal::DomainId;
use conclave_seal::stored::encrypt_disk_keys;
use zeroize::Zeroizing;

use crate::data_dir::domain::recovery_context;
use crate::data_dir::files::FORMAT;
use crate::data_dir::{DataDir, renewed_tls};
use crate::recovery::error::RecoverError;
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput, SourceSummary};
use crate::recovery::target::{RecoveryOptions, Target};

/// The result of [`begin`].
#[derive(Clone, Debug)]
pub struct RecoveredDataDir {
    /// The name in the certificate of the recovered node.
    pub node: String,
    /// The new data directory.
    pub data_dir: PathBuf,
    /// The node's Raft id in the new group.
    pub raft_id: u64,
    /// Whether only operators will get through. A hold in the source goes on.
    pub holds_clients: bool,
    /// The region that the recovery will add to the allowed regions.
    pub added_region: Option<String>,
    /// The generation of the operator shares that open the node, which a replay may have changed.
    pub operator_generation: u64,
    /// How many of these shares it takes.
    pub operator_threshold: u8,
    /// The audit entries that the domain gives up.
    pub lost_audit: Option<Range<u64>>,
}

/// Builds the data directory for the node configured in `config`. The source must still match
/// `summary`. The k operator shares authenticate both the source and the new directory, so the
/// operators never trust a forged disk.
///
/// # Errors
/// After an error, no data directory was created, and the recovery can be repeated.
pub async fn begin(
    from: &RecoveryInput,
    summary: &SourceSummary,
    config: &Path,
    operator_shares: &[Zeroizing<String>],
    options: &RecoveryOptions,
) -> Result<RecoveredDataDir, RecoverError> {
    let target = Target::load(config, options)?;
    target.check(summary)?;
    let locked = LockedSource::open(from)?;
    let dir = DataDir::open(&target.config.data_dir)?;
    if !dir.reset_if_unused()? {
        return Err(RecoverError::NotEmpty(target.config.data_dir));
    }
    let contents = locked.read(options.add_region.is_some()).await?;
    if locked.summarize(&contents)? != *summary {
        return Err(RecoveryError::Changed.into());
    }
    let opened = locked.authenticate(contents, operator_shares)?;
    let created = stage(&dir, &target, &opened, None).await?;
    if let Some(file) = &target.old_renewal {
        let active = target.certificates.active();
        renewed_tls::put(&target.config.data_dir, file, active.material.identity())?;
    }
    dir.install_unfinished()?;
    Ok(created)
}

/// Builds the recovered domain in the staging directory of `dir`. Leaves no files after an error.
/// Only a promotion has a `verdict`.
pub(super) async fn stage(
    dir: &DataDir,
    target: &Target,
    opened: &OpenedSource,
    verdict: Option<&Verdict>,
) -> Result<RecoveredDataDir, RecoverError> {
    let staged = write_domain(dir, target, opened, verdict).await;
    if staged.is_err() {
        // The first error is the cause, and the next attempt removes any leftovers.
        let _ = dir.clear_unfinished();
    }
    staged
}

async fn write_domain(
    dir: &DataDir,
    target: &Target,
    source: &OpenedSource,
    verdict: Option<&Verdict>,
) -> Result<RecoveredDataDir, RecoverError> {
    let saved = target.options.saved_keys.as_deref();
    saved.map(|saved| saved.check_source(&source.summary)).transpose()?;
    let opened = saved.and_then(|saved| saved.replayed.as_ref()).unwrap_or(source);
    target.check_rules(opened)?;
    let OpenedSource { locked, contents, summary, roots, shares } = opened;
    let mut contents = Cow::Borrowed(contents);
    if target.options.accept_audit_loss {
        recovery::give_up_damaged_audit(&locked.source, contents.to_mut())?;
    }
    let lost_audit = contents.missing_audit.last().map(|gap| contents.audit_first..gap.end);
    let added_region = target.next_placement(&summary.terms)?.map(|_| target.region.clone());
    let unfinished = dir.begin_unfinished(contents.domain_id)?;
    let disk_key = Key::generate(&mut SystemEntropy);
    let node = PeerNode { name: target.name.clone(), peer: target.config.peer.advertise.clone() };
    let rebuilt =
        recovery::rebuild(&locked.source, &contents, unfinished.path(), node, disk_key.duplicate());
    let raft_id = rebuilt.await.map_err(|error| match error {
        RecoveryError::AuditLog(error) | RecoveryError::Apply(ApplyError::AuditLog(error))
            if !target.options.accept_audit_loss =>
        {
            RecoverError::DamagedAudit(error)
        }
        error => error.into(),
    })?;
    let replay = saved.and_then(|saved| saved.plan.summary.replay.as_ref());
    let keys_sha256 = match saved.and_then(|saved| saved.plan.staged.as_ref()) {
        Some(staged) => unfinished.put_saved_keys(staged)?,
        None => Vec::new(),
    };
    let mut recovered = Recovered {
        format: FORMAT,
        node: target.name.clone(),
        created_ms: now_ms(),
        source_raft_id: summary.raft_id,
        last_index: summary.last_index,
        last_term: summary.last_term,
        committed_index: summary.committed_index,
        time_ms: summary.time_ms,
        audit_size: summary.audit_size,
        audit_head: summary.audit_head.to_vec(),
        disk_keys: Vec::new(),
        shares: shares.iter().copied().map(u32::from).collect(),
        hold_clients: target.options.hold_clients
            || saved.is_some_and(|it| it.plan.summary.holds_clients),
        add_region: added_region.clone(),
        accept_audit_loss: target.options.accept_audit_loss && lost_audit.is_some(),
        lossless: matches!(
            verdict,
            Some(Verdict::Lossless | Verdict::LosslessUnlessPromoted { .. })
        ),
        migrated: target.options.is_migration,
        keys_sha256,
        replayed: replay.map(|it| ReplayedChanges {
            log_index: it.log_index,
            time_ms: it.time_ms,
            changes: it.changes.len() as u64,
        }),
        rejected: saved.map(|saved| saved.plan.rejected.clone()).unwrap_or_default(),
    };
    // The context covers the options, so a version that ignores an option cannot open the disk.
    let (context, domain) = (recovery_context(raft_id, &recovered), DomainId(contents.domain_id));
    for (epoch, root) in roots {
        let encrypted =
            encrypt_disk_keys(&[&disk_key], (root, domain, *epoch), &context, &mut SystemEntropy);
        recovered.disk_keys.push(RecoveredDiskKey { share_epoch: epoch.0, encrypted });
    }
    unfinished.complete(raft_id, &recovered)?;
    Ok(RecoveredDataDir {
        node: target.name.clone(),
        data_dir: target.config.data_dir.clone(),
        raft_id,
        holds_clients: recovered.hold_clients || summary.terms.holds_clients,
        added_region,
        operator_generation: summary.operator_generation,
        operator_threshold: summary.operator_threshold,
        lost_audit,
    })
}
