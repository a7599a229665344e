//! The manifest of a backup: the signed list of its objects.

use std::ops::Range;

use conclave_audit::{Checkpoint, Hash, Head, VerifierKey};
use conclave_pki::domain::{DomainId, ProofError};
use conclave_proto::record::{JournalBase, VerifiedBackup};
use conclave_proto::v1::{BackupManifest, SignedBackupManifest};
use conclave_replica::recovery::INDEX_GAP;
use conclave_store::AuditStart;
use prost::Message;
use time::OffsetDateTime;

use crate::error::Defect;
use crate::root::Root;

/// The version of the manifest and of the repository's layout.
pub const FORMAT: u32 = 1;
/// Enough for 300,000 segments, or 5 TB of audit log.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// Separates manifests from the other messages that the identity key signs.
const SIGNATURE_LABEL: &[u8] = b"conclave/backup-manifest/v1";

/// The content of a manifest.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The name of the backup: see [`backup_id`].
    pub id: String,
    /// The first id of the domain. Unlike the id that clients pin, this id never changes.
    pub domain: DomainId,
    /// The node that made the snapshot.
    pub node: String,
    /// The version of `node`.
    pub version: String,
    /// The backup has every write up to this Raft log index, and no later write.
    pub log_index: u64,
    /// The generation of the operator shares that a restore needs.
    pub operator_generation: u64,
    /// The key that has signed `checkpoint`.
    pub audit_key: VerifierKey,
    /// The audit log and the cluster time at `log_index`.
    pub checkpoint: Checkpoint,
    /// The audit log, oldest first.
    pub segments: Vec<Segment>,
    /// The length of the snapshot file.
    pub snapshot_bytes: u64,
    /// What the key journal needs to extend the backup. `None` if the journal was off.
    pub journal: Option<JournalBase>,
    /// The index of the last change that continuous backup would save. 0 below its feature level.
    pub last_change_index: u64,
    /// Whether the key journal or the audit archive has asked for the backup, between two scheduled ones.
    pub heals: bool,
    /// The places where the log can begin if older files are lost, oldest first.
    pub(crate) audit_starts: Vec<AuditStart>,
    pub(crate) snapshot_sha256: Hash,
    /// The recovery time, which names the history. `None` if only the snapshot tells it.
    pub(crate) recovery_ms: Option<u64>,
    /// Where the manifest was found. Not a part of the signed content.
    root: Root,
}

/// A file of the audit log. The hashes determine every byte of the file.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Segment {
    /// The position among the log's segments, from 1.
    pub number: u64,
    /// The indexes of the entries. Never empty.
    pub entries: Range<u64>,
    /// The chain's hash before the first entry.
    pub hash_before: Hash,
    /// The chain's hash after the last entry.
    pub hash: Hash,
    /// The root of the manifest. The copies under two roots are verified separately.
    root: Root,
}

/// A manifest whose signature is not checked yet.
#[derive(Clone, Debug)]
pub struct SignedManifest {
    signed: SignedBackupManifest,
    content: Manifest,
}

/// The name of a backup, such as `20261226T093000Z-1234`: the cluster time and the log index.
pub fn backup_id(time_ms: u64, log_index: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp((time_ms / 1_000).cast_signed());
    let at = at.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (month, (hour, minute, second)) = (u8::from(at.month()), at.to_hms());
    format!(
        "{:04}{month:02}{:02}T{hour:02}{minute:02}{second:02}Z-{log_index}",
        at.year(),
        at.day()
    )
}

/// Encodes a manifest file. `sign` makes a proof with the domain's identity key.
pub fn encode_manifest(manifest: &BackupManifest, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let manifest = manifest.encode_to_vec();
    let proof = sign(&[SIGNATURE_LABEL, &manifest].concat());
    SignedBackupManifest { manifest, proof }.encode_to_vec()
}

impl SignedManifest {
    /// Parses a manifest file.
    ///
    /// # Errors
    /// If the file is malformed, or has a newer format.
    pub fn parse(file: &[u8]) -> Result<Self, Defect> {
        Self::parse_under(Root::Given, file)
    }

    pub(crate) fn parse_under(root: Root, file: &[u8]) -> Result<Self, Defect> {
        let undecodable = || Defect::Malformed("the file cannot be decoded");
        let signed = SignedBackupManifest::decode(file).map_err(|_| undecodable())?;
        if signed.proof.is_empty() || signed.encode_to_vec() != file {
            return Err(undecodable());
        }
        let manifest = BackupManifest::decode(&*signed.manifest).map_err(|_| undecodable())?;
        Ok(Self { content: Manifest::parse(root, manifest)?, signed })
    }

    /// The content, if an open node of `domain` has signed it.
    ///
    /// # Errors
    /// If the signature is invalid, or from another domain.
    pub fn authenticate(&self, domain: DomainId) -> Result<&Manifest, Defect> {
        let message = [SIGNATURE_LABEL, &self.signed.manifest].concat();
        match domain.verify_proof(&self.signed.proof, &message) {
            Ok(()) => Ok(&self.content),
            Err(ProofError::OtherDomain { found, expected }) => {
                Err(Defect::Foreign { found, expected })
            }
            Err(_) => Err(Defect::altered("the manifest", "the signature is invalid")),
        }
    }

    /// The content, which anybody with write access to the repository may have forged.
    pub fn unauthenticated(&self) -> &Manifest {
        &self.content
    }
}

impl Manifest {
    /// The entry for the domain's list of verified backups.
    pub fn to_record(&self, location: String) -> VerifiedBackup {
        VerifiedBackup {
            id: self.id.clone(),
            time_ms: self.checkpoint.time_ms,
            log_index: self.log_index,
            audit_size: self.checkpoint.size,
            operator_generation: self.operator_generation,
            location,
            verified_ms: 0,
            journal: None,
            data_disk_of: String::new(),
        }
    }

    pub(crate) fn snapshot_object(&self) -> String {
        self.root.object(&format!("snapshots/{}.snap", hex::encode(self.snapshot_sha256)))
    }

    /// The paths of the snapshot and the segments.
    pub(crate) fn objects(&self) -> impl Iterator<Item = String> {
        self.segments.iter().map(Segment::object).chain([self.snapshot_object()])
    }

    fn parse(root: Root, manifest: BackupManifest) -> Result<Self, Defect> {
        if manifest.format != FORMAT {
            return Err(Defect::Format(manifest.format));
        }
        let audit_key = manifest.audit_verifier_key.parse();
        let audit_key = audit_key.map_err(|_| Defect::Malformed("the audit key is invalid"))?;
        let checkpoint = Checkpoint::verify(&manifest.checkpoint, &audit_key)
            .map_err(|_| Defect::Malformed("the audit checkpoint is invalid"))?;
        let (mut first, mut hash_before) =
            (manifest.audit_first, array(&manifest.audit_first_hash)?);
        let mut segments = Vec::new();
        let mut audit_starts = Vec::new();
        for segment in &manifest.segments {
            if let Ok(head) = Head::from_parts(first, &hash_before, &segment.frontier_before) {
                audit_starts.push(AuditStart { segment: segment.number, head });
            }
            let (entries, hash) = (first..segment.end, array(&segment.hash)?);
            segments.push(Segment { number: segment.number, entries, hash_before, hash, root });
            (first, hash_before) = (segment.end, hash);
        }
        if (first, hash_before) != (checkpoint.size, checkpoint.head)
            || segments.iter().any(|segment| segment.entries.is_empty())
        {
            return Err(Defect::Malformed("the segments do not lead to the audit checkpoint"));
        }
        // Older versions write no recovery time, but every recovery skips this far in the log.
        let is_original = manifest.log_index < INDEX_GAP;
        Ok(Self {
            recovery_ms: manifest.recovery_ms.or(is_original.then_some(0)),
            id: backup_id(checkpoint.time_ms, manifest.log_index),
            domain: DomainId(array(&manifest.domain_id)?),
            node: manifest.node,
            version: manifest.version,
            log_index: manifest.log_index,
            operator_generation: manifest.operator_generation,
            audit_key,
            checkpoint,
            segments,
            audit_starts,
            snapshot_bytes: manifest.snapshot_bytes,
            journal: manifest.journal,
            last_change_index: manifest.last_change_index,
            heals: manifest.heals,
            snapshot_sha256: array(&manifest.snapshot_sha256)?,
            root,
        })
    }
}

impl Segment {
    pub(crate) fn object(&self) -> String {
        self.root.object(&format!("audit/{:08}-{}.seg", self.number, hex::encode(self.hash)))
    }
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Defect> {
    bytes.try_into().map_err(|_| Defect::Malformed("a hash has the wrong length"))
}
