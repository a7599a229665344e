//! `conclave recover begin`: builds the data directory of the recovered node. Runs offline, after
//! the permanent loss of a quorum, from the disk of one member or from a snapshot:
//!
//! 1. Check that the source still matches the summary that the operators have seen.
//! 2. Combine k *operator shares* (the Shamir shares that people hold) into the operator key, and
//!    decrypt the root keys in the source's records.
//! 3. For a disk, verify the MACs of the log and the snapshot. The *disk key* for the MACs is in
//!    the node's share file, encrypted under a key derived from the root key.
//! 4. Rebuild the state as a Raft group of one node, under a new disk key.
//! 5. Store the new disk key encrypted under each root key, and move the directory into place.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_crypto::{Key, SystemEntropy};
use conclave_pki::{IdentityKind, TlsMaterial};
use conclave_proto::seal::{Recovered, RecoveredDiskKey};
use conclave_replica::PeerNode;
use conclave_replica::recovery;
use conclave_seal::pool::{OperatorSharePool, PoolProgress, genuine_numbers};
use conclave_seal::stored::encrypt_disk_keys;
use conclave_seal::{DomainId, EpochNumber, OperatorKey, OperatorKeyRecord};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::data_dir::domain::recovery_context;
use crate::data_dir::files::FORMAT;
use crate::recovery::error::RecoverError;
use crate::recovery::source::{LockedSource, RecoveryInput, SourceSummary, operator_record};

/// The result of [`begin`].
#[derive(Clone, Debug)]
pub struct RecoveredDataDir {
    /// The name in the certificate of the recovered node.
    pub node: String,
    /// The new data directory.
    pub data_dir: PathBuf,
    /// The node's Raft id in the new group.
    pub raft_id: u64,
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
) -> Result<RecoveredDataDir, RecoverError> {
    let config = Config::load(config)?;
    let now = SystemTime::now();
    let material = TlsMaterial::load(&config.tls, &[IdentityKind::Node], now)?;
    let name = material.identity().name().to_owned();
    let cluster = material.identity().cluster().to_string();
    if !conclave_audit::Origin::new(&cluster, &summary.domain)
        .is_ok_and(|origin| origin.as_str() == summary.origin)
    {
        return Err(RecoverError::OtherCluster { origin: summary.origin.clone(), cluster });
    }
    let locked = LockedSource::open(from)?;
    let dir = DataDir::open(&config.data_dir)?;
    dir.clear_unfinished()?;
    if !dir.reset_if_unused()? {
        return Err(RecoverError::NotEmpty(config.data_dir));
    }
    let contents = recovery::read(&locked.source).await?;
    if locked.summarize(&contents)? != *summary {
        return Err(recovery::RecoveryError::Changed.into());
    }
    let domain = DomainId(contents.domain_id);
    let record = operator_record(&contents)?;
    let (operator, mut roots) = decrypt_roots(domain, &record, operator_shares)?;
    let shares = genuine_numbers(operator_shares.iter().map(|text| text.as_str()), domain, &record);
    if let Some(source) = &locked.dir {
        // Any attacker can encrypt a root key to the operators. Only a share proves a root key to
        // be genuine.
        let (mut genuine, mut is_authentic) = (Vec::new(), false);
        for (epoch, root) in roots {
            if let Some(disk_keys) = source.disk_keys(&operator, (epoch, &root))? {
                is_authentic = is_authentic || contents.is_authentic(&disk_keys);
                genuine.push((epoch, root));
            }
        }
        if !is_authentic {
            return Err(RecoverError::Changed);
        }
        roots = genuine;
    }
    let unfinished = dir.begin_unfinished(contents.domain_id)?;
    let disk_key = Key::generate(&mut SystemEntropy);
    let node = PeerNode { name: name.clone(), peer: config.peer.advertise.clone() };
    let raft_id =
        recovery::rebuild(&locked.source, &contents, unfinished.path(), node, disk_key.duplicate())
            .await?;
    let created_ms = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
    let mut recovered = Recovered {
        format: FORMAT,
        node: name.clone(),
        created_ms: u64::try_from(created_ms).unwrap_or(u64::MAX),
        source_raft_id: summary.raft_id,
        last_index: summary.last_index,
        last_term: summary.last_term,
        committed_index: summary.committed_index,
        time_ms: summary.time_ms,
        audit_size: summary.audit_size,
        audit_head: summary.audit_head.to_vec(),
        disk_keys: Vec::new(),
        shares: shares.into_iter().map(u32::from).collect(),
    };
    let context = recovery_context(raft_id, &recovered);
    for (epoch, root) in &roots {
        let encrypted =
            encrypt_disk_keys(&[&disk_key], (root, domain, *epoch), &context, &mut SystemEntropy);
        recovered.disk_keys.push(RecoveredDiskKey { share_epoch: epoch.0, encrypted });
    }
    unfinished.finish(raft_id, &recovered)?;
    Ok(RecoveredDataDir { node: name, data_dir: config.data_dir, raft_id })
}

/// Combines the operator shares, and decrypts the root keys with the operator key.
pub(super) fn decrypt_roots(
    domain: DomainId,
    record: &OperatorKeyRecord,
    shares: &[Zeroizing<String>],
) -> Result<(OperatorKey, Vec<(EpochNumber, Key)>), RecoverError> {
    let mut pool = OperatorSharePool::default();
    for share in shares {
        if let PoolProgress::Complete(operator) = pool.add(share, domain, record, 0)? {
            let roots = operator.unwrap_roots(domain, record);
            return if roots.is_empty() {
                Err(RecoverError::NoRoot)
            } else {
                Ok((operator, roots))
            };
        }
    }
    Err(RecoverError::TooFewShares { given: pool.len(), threshold: record.split.threshold() })
}
