//! The name and the format of an object of the key journal.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_audit::Hash;
use conclave_pki::domain::{DomainId, ProofError, UnverifiedProof};
use conclave_proto::record::{JournalContent, JournalEntry, SignedJournalObject};
use conclave_store::{FEATURE_LEVEL, SavedChange};
use prost::Message;

use super::problem::JournalFault;
use crate::repository::parse_id;

/// The format of an object with keys.
pub const JOURNAL_FORMAT: u32 = 1;
/// The format of an object with changes.
pub const CHANGES_FORMAT: u32 = 2;
/// The length of an object's file.
pub const OBJECT_BYTES_MAX: u64 = 16 << 20;
/// The subfolder of the repository. The retention of older versions lists only other subfolders.
pub(crate) const FOLDER: &str = "keys";
pub(super) const EXTENSION: &str = ".keys";
/// Separates objects from the other messages that the identity key signs.
const SIGNATURE_LABEL: &[u8] = b"conclave/key-journal/v1";
const MALFORMED: JournalFault = JournalFault::Altered("the file cannot be decoded");

/// The path of an object: `keys/LOG_INDEX-SHA256.keys`. Names sort by the log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The object has the records at this Raft log index.
    pub log_index: u64,
    sha256: Hash,
}

/// The file of a new object.
#[derive(Clone, Debug)]
pub struct EncodedObject {
    /// The path in the repository.
    pub name: ObjectName,
    /// The content of the file.
    pub file: Vec<u8>,
}

/// An object that an open node of the domain has signed.
#[derive(Clone, Debug, PartialEq)]
pub struct JournalObject {
    /// The path in the repository.
    pub name: ObjectName,
    /// The cluster time at which the leader has read the records.
    pub time_ms: u64,
    /// The recovery time, which names the history.
    pub recovery_ms: u64,
    /// The generation of the operator shares that open `backup`.
    pub operator_generation: u64,
    /// The feature level of the records.
    pub feature_level: u32,
    /// How often the journal had been turned on.
    pub journal_starts: u64,
    /// The epochs of the domain keys that encrypt the records.
    pub domain_keys: Vec<u32>,
    /// The id of a backup that has these domain keys.
    pub backup: String,
    /// The last object that the domain had confirmed.
    pub previous: Option<ObjectName>,
    /// The encrypted records of each saved key.
    pub keys: Vec<JournalEntry>,
    /// What continuous backup saves instead of `keys`.
    pub span: Option<ChangeSpan>,
    /// The ids of the identity keys from the trusted one to the one that has signed.
    pub signers: Vec<DomainId>,
}

/// All changes after one log index, up to the index of their object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangeSpan {
    /// The last log index before the span.
    pub after_index: u64,
    /// Oldest first. Each continues the checksum of its predecessor.
    pub changes: Vec<Arc<SavedChange>>,
    /// The record with the root keys, encrypted to the operators.
    pub operator_key: Vec<u8>,
    /// The record with the domain keys, wrapped under those root keys.
    pub wrapped_domain_keys: Vec<u8>,
}

impl ChangeSpan {
    /// The checksum of the records after the entry `log_index` of the span.
    pub fn checksum_at(&self, log_index: u64) -> Option<u64> {
        match self.changes.get(self.changes.partition_point(|it| it.log_index() <= log_index)) {
            Some(next) => Some(next.checksum_before),
            None => self.changes.last().map(|last| last.checksum),
        }
    }

    fn take_from(content: &mut JournalContent) -> Option<Self> {
        let parsed = content.changes.drain(..).map(|it| SavedChange::parse(it).map(Arc::new));
        let changes: Vec<_> = parsed.collect::<Option<_>>()?;
        let is_ordered = content.after_index < changes.first()?.log_index()
            && changes.last()?.log_index() <= content.log_index
            && changes
                .is_sorted_by(|a, b| a.revision < b.revision && a.checksum == b.checksum_before);
        is_ordered.then(|| Self {
            after_index: content.after_index,
            changes,
            operator_key: std::mem::take(&mut content.operator_key),
            wrapped_domain_keys: std::mem::take(&mut content.wrapped_domain_keys),
        })
    }
}

impl ObjectName {
    /// The inverse of `to_string`.
    pub fn parse(path: &str) -> Option<Self> {
        let stem = path.strip_prefix(FOLDER)?.strip_prefix('/')?.strip_suffix(EXTENSION)?;
        let (log_index, hash) = stem.split_once('-')?;
        let mut name = Self { log_index: log_index.parse().ok()?, sha256: Hash::default() };
        hex::decode_to_slice(hash, &mut name.sha256).ok()?;
        (name.to_string() == path).then_some(name)
    }

    /// The name of `file`, if it has the records at `log_index`.
    pub fn of_file(log_index: u64, file: &[u8]) -> Self {
        let mut sha256 = Hash::default();
        sha256.copy_from_slice(digest(&SHA256, file).as_ref());
        Self { log_index, sha256 }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FOLDER}/{}-{}{EXTENSION}", self.log_index, hex::encode(self.sha256))
    }
}

impl EncodedObject {
    /// `sign` makes a proof with the domain's identity key.
    pub fn new(content: &JournalContent, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> Self {
        let encoded = content.encode_to_vec();
        let proof = sign(&[SIGNATURE_LABEL, &encoded].concat());
        let file = SignedJournalObject { content: encoded, proof }.encode_to_vec();
        Self { name: ObjectName::of_file(content.log_index, &file), file }
    }
}

impl JournalObject {
    /// Checks the file against its name and its signature, and parses the content.
    ///
    /// # Errors
    /// Unless an open node of `domain` has written exactly this file under this name.
    pub fn parse(name: ObjectName, file: &[u8], domain: DomainId) -> Result<Self, JournalFault> {
        if ObjectName::of_file(name.log_index, file) != name {
            return Err(JournalFault::Altered("the SHA-256 differs from the name"));
        }
        let signed = SignedJournalObject::decode(file).ok();
        let signed = signed.filter(|signed| signed.encode_to_vec() == file).ok_or(MALFORMED)?;
        match domain.verify_proof(&signed.proof, &[SIGNATURE_LABEL, &signed.content].concat()) {
            Ok(()) => {}
            Err(ProofError::OtherDomain { found, .. }) => {
                return Err(JournalFault::Foreign { found });
            }
            Err(_) => return Err(JournalFault::Altered("the signature is invalid")),
        }
        let mut signers =
            UnverifiedProof::parse(&signed.proof).map_err(|_| MALFORMED)?.claimed_ids();
        // Nobody has checked the keys before the trusted one.
        signers.drain(..signers.iter().rposition(|id| *id == domain).ok_or(MALFORMED)?);
        let content = JournalContent::decode(&*signed.content).map_err(|_| MALFORMED)?;
        Self::from_content(name, content, signers)
    }

    fn from_content(
        name: ObjectName,
        mut content: JournalContent,
        signers: Vec<DomainId>,
    ) -> Result<Self, JournalFault> {
        if !matches!(content.format, JOURNAL_FORMAT | CHANGES_FORMAT)
            || content.feature_level > FEATURE_LEVEL
        {
            return Err(JournalFault::Newer);
        }
        if content.log_index != name.log_index {
            return Err(JournalFault::Altered("the log index differs from the name"));
        }
        if parse_id(&content.backup).is_none() {
            return Err(MALFORMED);
        }
        let previous = match content.previous.as_str() {
            "" => None,
            path => Some(ObjectName::parse(path).ok_or(MALFORMED)?),
        };
        let span = match content.format {
            CHANGES_FORMAT => Some(ChangeSpan::take_from(&mut content).ok_or(MALFORMED)?),
            _ => None,
        };
        Ok(Self {
            name,
            time_ms: content.time_ms,
            recovery_ms: content.recovery_ms,
            operator_generation: content.operator_generation,
            feature_level: content.feature_level,
            journal_starts: content.journal_starts,
            domain_keys: content.domain_keys,
            backup: content.backup,
            previous,
            keys: content.keys,
            span,
            signers,
        })
    }
}
