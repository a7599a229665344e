//! The source of a recovery after the loss of a quorum: a data directory or a snapshot.
//!
//! `inspect` reads only unencrypted records, and so needs no key. Operators compare the summaries
//! of the surviving disks, and pass the chosen summary to `begin`.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_audit::VerifierKey;
use conclave_crypto::Key;
use conclave_history::{PlanError, decrypt_roots};
use conclave_kms::journal::{JournalMode, read_settings};
use conclave_proto::record::{Domain, Member, PublicKeys};
use conclave_replica::recovery::{self, Source, SourceContents};
use conclave_seal::membership::{Placement, Roster};
use conclave_seal::pool::genuine_numbers;
use conclave_seal::{DomainId, EpochNumber, IdentityKey, Keyring, OperatorKeyRecord, ShareEpochs};
use conclave_store::{Kind, MemoryStore, RecordId, View, public};
use prost::Message;
use zeroize::Zeroizing;

use crate::data_dir::domain::DomainDir;
use crate::data_dir::open_read_only;
use crate::recovery::error::RecoverError;

/// The source of a recovery.
#[derive(Clone, Debug)]
pub enum RecoveryInput {
    /// The data directory of a stopped node.
    DataDir(PathBuf),
    /// A snapshot with its audit history.
    Snapshot {
        /// The snapshot file.
        file: PathBuf,
        /// The directory of the audit segments.
        audit: PathBuf,
    },
}

/// The contents of a source, shown to operators before a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSummary {
    /// The domain's id.
    pub domain_id: [u8; 16],
    /// The name of the domain. Empty before init.
    pub domain: String,
    /// The origin of the audit log, which names the cluster and the domain.
    pub origin: String,
    /// The key that signs the audit log.
    pub audit_key: VerifierKey,
    /// The Raft id of the disk's node. 0 for a snapshot.
    pub raft_id: u64,
    /// The log index of the snapshot, if any.
    pub snapshot_index: Option<u64>,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The term of the last log entry.
    pub last_term: u64,
    /// The commit index stored on the disk.
    pub committed_index: u64,
    /// Cluster time of the last batch, milliseconds since 1970.
    pub time_ms: u64,
    /// Entries of the audit log.
    pub audit_size: u64,
    /// The hash of the audit chain after `audit_size` entries.
    pub audit_head: [u8; 32],
    /// The older audit entries that a recovery gives up, because the source's node had not fetched
    /// all of them.
    pub lost_audit: Option<Range<u64>>,
    /// The absent or unusable files behind [`Self::lost_audit`]; otherwise empty.
    pub lost_audit_reason: String,
    /// Records of all kinds.
    pub records: usize,
    /// Whether some of the records are key stores.
    pub has_key_stores: bool,
    /// The members, by name.
    pub members: Vec<String>,
    /// The newest share epoch: the number of the newest root key.
    pub share_epoch: u64,
    /// The generation of the required operator shares.
    pub operator_generation: u64,
    /// The number of required operator shares (k).
    pub operator_threshold: u8,
    /// The total number of operator shares (n).
    pub operator_shares: u8,
    /// The limits on a recovery.
    pub terms: DomainTerms,
    pub(super) voters: Vec<Member>,
    operator_record: Box<OperatorKeyRecord>,
}

/// The public records that limit a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainTerms {
    /// `None`: every region is allowed.
    pub placement: Option<Placement>,
    /// The feature level of the domain.
    pub feature_level: u32,
    /// Whether the client hold of an earlier recovery has not ended.
    pub holds_clients: bool,
    /// The mode of the key journal.
    pub journal_mode: JournalMode,
}

impl DomainTerms {
    /// Reads the terms from the records of a disk or a backup.
    pub fn read(records: &MemoryStore) -> Result<Self, RecoverError> {
        Ok(Self {
            placement: Placement::read(records),
            feature_level: records.state().feature_level(),
            holds_clients: records.digest(&RecordId::singleton(Kind::ClientHold)).is_some(),
            journal_mode: read_settings(records)?.mode,
        })
    }

    /// Whether the key journal is on.
    pub fn has_journal(&self) -> bool {
        self.journal_mode != JournalMode::Off
    }
}

impl SourceSummary {
    /// The number of recovered log entries beyond the stored commit index.
    pub fn uncertain_entries(&self) -> u64 {
        self.last_index.saturating_sub(self.committed_index)
    }

    /// Checks that the operator `shares` fit the source. This combines them, so check the target
    /// first.
    ///
    /// # Errors
    /// If a share is invalid or of another generation, or there are too few.
    pub fn check_shares(&self, shares: &[Zeroizing<String>]) -> Result<(), RecoverError> {
        decrypt_roots(DomainId(self.domain_id), &self.operator_record, shares)?;
        Ok(())
    }

    /// The key that proves the domain id of these operator `shares`.
    pub(super) fn identity_key(
        &self,
        shares: &[Zeroizing<String>],
    ) -> Result<IdentityKey, PlanError> {
        let (operator, _) = decrypt_roots(DomainId(self.domain_id), &self.operator_record, shares)?;
        Ok(IdentityKey::first(operator.identity_seed()))
    }
}

/// Summarizes a source without changing any file.
///
/// # Errors
/// If the source is in use, unreadable or incomplete.
pub async fn inspect(from: &RecoveryInput) -> Result<SourceSummary, RecoverError> {
    let locked = LockedSource::open(from)?;
    let contents = locked.read(false).await?;
    locked.summarize(&contents)
}

/// A source, locked against other processes until the drop.
pub(super) struct LockedSource {
    pub(super) source: Source,
    pub(super) raft_id: u64,
    /// `None` for a snapshot.
    pub(super) dir: Option<DomainDir>,
    _lock: Option<File>,
}

impl LockedSource {
    pub(super) fn open(from: &RecoveryInput) -> Result<Self, RecoverError> {
        match from {
            RecoveryInput::DataDir(path) => {
                let (lock, domain) = open_read_only(path)?;
                let domain = domain.ok_or_else(|| RecoverError::NoDomain(path.clone()))?;
                Ok(Self { _lock: lock, ..Self::of_locked(domain) })
            }
            RecoveryInput::Snapshot { file, audit } => {
                let source = Source::Snapshot { file: file.clone(), audit: audit.clone() };
                Ok(Self { source, raft_id: 0, dir: None, _lock: None })
            }
        }
    }

    /// The domain in a data directory whose lock the caller holds.
    pub(super) fn of_locked(domain: DomainDir) -> Self {
        let (domain_id, raft_id) = (domain.domain_id, domain.raft_id);
        let source = Source::Disk { dir: domain.path.clone(), domain_id, raft_id };
        Self { source, raft_id, dir: Some(domain), _lock: None }
    }

    /// Replays the source. `with_rules` also keeps the records for a check of the residency rules.
    pub(super) async fn read(&self, with_rules: bool) -> Result<SourceContents, RecoverError> {
        let is_for_rules = |kind| matches!(kind, Kind::Key | Kind::Residency);
        let is_kept =
            |kind| kind < Kind::Key || kind == Kind::KeyStore || with_rules && is_for_rules(kind);
        Ok(recovery::read_keeping(&self.source, is_kept).await?)
    }

    /// Decrypts the root keys with k operator shares. For a disk, also verifies the MACs of the log
    /// and the snapshot.
    pub(super) fn authenticate(
        self,
        contents: SourceContents,
        operator_shares: &[Zeroizing<String>],
    ) -> Result<OpenedSource, RecoverError> {
        let summary = self.summarize(&contents)?;
        let (domain, record) = (DomainId(contents.domain_id), operator_record(&contents)?);
        let (operator, mut roots) = decrypt_roots(domain, &record, operator_shares)?;
        let shares = genuine_numbers(operator_shares.iter().map(|it| it.as_str()), domain, &record);
        if let Some(dir) = &self.dir {
            // Any attacker can encrypt a root key to the operators. Only a share proves a root key
            // to be genuine.
            let (mut genuine, mut is_authentic) = (Vec::new(), false);
            for (epoch, root) in roots {
                if let Some(disk_keys) = dir.disk_keys(&operator, (epoch, &root))? {
                    is_authentic = is_authentic || contents.is_authentic(&disk_keys);
                    genuine.push((epoch, root));
                }
            }
            if !is_authentic {
                return Err(RecoverError::Changed);
            }
            roots = genuine;
        }
        Ok(OpenedSource { locked: self, contents, summary, roots, shares })
    }

    pub(super) fn summarize(
        &self,
        contents: &SourceContents,
    ) -> Result<SourceSummary, RecoverError> {
        let record = |kind, label| public_record(contents, kind, label);
        let unreadable = PlanError::NotInitialized;
        let domain = Domain::decode(&*record(Kind::Domain, "the domain record")?)
            .map_err(|_| unreadable("a readable domain record"))?;
        let roster = roster(contents)?;
        let epochs = ShareEpochs::parse(&record(Kind::ShareEpoch, "the share epochs")?)
            .map_err(|_| unreadable("readable share epochs"))?;
        let operator = operator_record(contents)?;
        let keys = PublicKeys::decode(&*record(Kind::PublicKeys, "the audit key")?)
            .map_err(|_| unreadable("a readable audit key"))?;
        let key: VerifierKey =
            keys.audit_verifier.parse().map_err(|_| unreadable("a readable audit key"))?;
        Ok(SourceSummary {
            origin: key.name().to_owned(),
            audit_key: key,
            domain_id: contents.domain_id,
            domain: domain.name,
            raft_id: self.raft_id,
            snapshot_index: contents.snapshot_index,
            last_index: contents.last.index,
            last_term: contents.last.leader_id.term,
            committed_index: contents.committed_index,
            time_ms: contents.time_ms,
            audit_size: contents.audit_size,
            audit_head: contents.audit_head,
            lost_audit: contents.missing_audit.last().map(|gap| contents.audit_first..gap.end),
            lost_audit_reason: contents.gap_reason.clone().unwrap_or_default(),
            records: contents.records,
            has_key_stores: !contents.keys.list(Kind::KeyStore, None, 1).is_empty(),
            members: roster.voters().iter().map(|member| member.name.clone()).collect(),
            voters: roster.voters().to_vec(),
            share_epoch: epochs.newest().number.0,
            operator_generation: operator.generation.0,
            operator_threshold: operator.split.threshold(),
            operator_shares: operator.split.shares(),
            terms: DomainTerms::read(&contents.keys)?,
            operator_record: Box::new(operator),
        })
    }
}

/// A source that k operator shares have opened. A disk is also authenticated.
pub(super) struct OpenedSource {
    pub(super) locked: LockedSource,
    pub(super) contents: SourceContents,
    pub(super) summary: SourceSummary,
    /// The valid root keys, oldest first.
    pub(super) roots: Vec<(EpochNumber, Key)>,
    /// The numbers of the operator shares.
    pub(super) shares: BTreeSet<u8>,
}

impl fmt::Debug for OpenedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.summary.fmt(f)
    }
}

impl OpenedSource {
    /// Reads the source again, with the blobs of the keys, and without the log entries from `end` on.
    pub(super) async fn with_keys(
        &self,
        end: u64,
        shares: &[Zeroizing<String>],
    ) -> Result<Self, RecoverError> {
        let is_kept = |kind| !matches!(kind, Kind::Grant | Kind::KeyPolicy | Kind::Alias);
        let contents = recovery::read_before(&self.locked.source, end, is_kept).await?;
        if !contents.has_files_of(&self.contents) {
            return Err(recovery::RecoveryError::Changed.into());
        }
        self.with_contents(contents, shares)
    }

    /// The same source at another, authentic state. The result holds no lock.
    pub(super) fn with_contents(
        &self,
        contents: SourceContents,
        shares: &[Zeroizing<String>],
    ) -> Result<Self, RecoverError> {
        let LockedSource { ref source, raft_id, .. } = self.locked;
        let locked = LockedSource { source: source.clone(), raft_id, dir: None, _lock: None };
        let mut opened = locked.authenticate(contents, shares)?;
        // The disk may have proved only some of its root keys.
        if opened.summary.operator_record == self.summary.operator_record {
            opened.roots.retain(|(epoch, _)| self.roots.iter().any(|(own, _)| own == epoch));
        }
        Ok(opened)
    }

    /// The input of a plan.
    pub(super) fn as_source(&self) -> conclave_history::Source<'_> {
        conclave_history::Source {
            domain: DomainId(self.summary.domain_id),
            records: &self.contents.keys,
            roots: &self.roots,
            last_index: self.summary.last_index,
            committed_index: self.summary.committed_index,
            uncertain_checksums: &self.contents.uncertain_checksums,
            time_ms: self.summary.time_ms,
            is_disk: self.summary.raft_id != 0,
        }
    }

    pub(super) fn keyring(&self) -> Result<Keyring, PlanError> {
        self.as_source().keyring()
    }
}

fn public_record(
    contents: &SourceContents,
    kind: Kind,
    label: &'static str,
) -> Result<Arc<[u8]>, PlanError> {
    let blob =
        public::read_with(&contents.keys, RecordId::singleton(kind), |blob| Some(blob.into()))?;
    blob.ok_or(PlanError::NotInitialized(label))
}

pub(super) fn roster(contents: &SourceContents) -> Result<Roster, PlanError> {
    Roster::read(&contents.keys)?.ok_or(PlanError::NotInitialized("readable members"))
}

pub(super) fn operator_record(contents: &SourceContents) -> Result<OperatorKeyRecord, PlanError> {
    let record = public_record(contents, Kind::OperatorKey, "the operator key")?;
    OperatorKeyRecord::parse(&record)
        .map_err(|_| PlanError::NotInitialized("a readable operator key"))
}

/// The default directory of the audit segments for a snapshot inside a data directory.
pub fn default_audit_dir(snapshot: &Path) -> PathBuf {
    let domain = snapshot.parent().and_then(Path::parent).unwrap_or(Path::new("."));
    domain.join("audit")
}
