//! The export format: the decrypted audit log as JSON lines that an auditor can read, archive and
//! verify offline.
//!
//! The log is a hash chain over *commitments* (salted hashes of the entries). A *checkpoint* is a
//! signed statement of the log's size and hashes. The *origin* is the name of the log, and each
//! *domain* (one Raft group with its keys) has one log.
//!
//! An export has a header that identifies the log, a line per entry with all hashed fields, and
//! finally the signed checkpoint. Lines are canonical: `serde_json`'s compact output, with the
//! fields in the order of the structs below. [`Line::parse`] refuses any other form. The format has
//! no maps, because JSON does not preserve their order.
//!
//! This module checks only the syntax. [`verify`](crate::verify) checks hashes and signatures.

use conclave_proto::audit::Entry;
use conclave_proto::v1::{ExportHeader, ExportedEntry};
use serde::{Deserialize, Serialize};

use crate::entry::{self, EntryError, SALT_LEN};
use crate::note::{VerifierKey, VerifierKeyError};
use crate::{ChainFields, DomainId, Hash, Head, HeadError};

mod entry_object;
pub(crate) mod json;
mod parser;

use entry_object::EntryObject;
use json::{Bytes, Text};
pub use parser::LineParser;

/// Maximum size of a line, in bytes. Fits the largest entry with every byte escaped, plus the
/// hashes.
pub const MAX_LINE: usize = 512 * 1024;

/// The version of the export format.
pub const FORMAT: u32 = 2;

/// A line of an export.
pub enum Line {
    /// The first line.
    Header(Header),
    /// An entry of the log.
    Entry(Box<DecryptedEntry>),
    /// The last line: a signed note.
    Checkpoint(String),
}

/// Identifies the exported log. The header is untrusted until the checkpoint is verified with a key
/// that the auditor obtained earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The public key that verifies the log's checkpoints. The key name is the log's origin.
    pub audit_key: VerifierKey,
    /// The domain id, which determines the hash at the start of the chain.
    pub domain: DomainId,
    /// The chain before the first exported entry.
    pub start: Head,
}

impl Header {
    /// The header of an export that begins with entry 0.
    pub fn whole(audit_key: VerifierKey, domain: DomainId) -> Self {
        Self { audit_key, domain, start: Head::genesis(&domain) }
    }

    /// Parses a header from a node, for an export that continues at `start`. A node knows the
    /// frontier of the Merkle tree only for its oldest entry.
    ///
    /// # Errors
    /// Fails if a field is malformed.
    pub fn continuing(header: &ExportHeader, start: Head) -> Result<Self, LineError> {
        let audit_key: VerifierKey = header.audit_verifier_key.parse()?;
        if audit_key.name() != header.origin {
            return Err(LineError::Origin);
        }
        Ok(Self { audit_key, domain: domain_id(header)?, start })
    }
}

/// A decrypted audit entry, with all inputs to its chain hash.
#[derive(Clone, PartialEq)]
pub struct DecryptedEntry {
    /// The position in the log, from 0.
    pub index: u64,
    /// The hashed fields. The commitment is not verified yet.
    pub data: ChainFields,
    /// The decrypted audit entry.
    pub entry: Entry,
    /// The salt of the commitment.
    pub salt: [u8; SALT_LEN],
    /// The hash of the chain entry, not verified yet.
    pub hash: Hash,
}

impl Line {
    /// Encodes the line, including the final newline.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = match self {
            Self::Header(header) => to_json(&HeaderLine::from(header)),
            Self::Entry(exported) => to_json(&EntryLine::from(exported.as_ref())),
            Self::Checkpoint(note) => to_json(&CheckpointLine { checkpoint: note.clone() }),
        };
        bytes.push(b'\n');
        bytes
    }

    /// Parses a line, including the final newline.
    ///
    /// # Errors
    /// Fails if the line is invalid or differs from the output of [`Line::encode`].
    pub fn parse(bytes: &[u8]) -> Result<Self, LineError> {
        let line = if bytes.starts_with(br#"{"index":"#) {
            Self::Entry(Box::new(from_json::<EntryLine>(bytes)?.try_into()?))
        } else if bytes.starts_with(br#"{"checkpoint":"#) {
            Self::Checkpoint(from_json::<CheckpointLine>(bytes)?.checkpoint)
        } else {
            Self::Header(from_json::<HeaderLine>(bytes)?.try_into()?)
        };
        if line.encode() == bytes { Ok(line) } else { Err(LineError::NotCanonical) }
    }
}

impl TryFrom<&ExportHeader> for Header {
    type Error = LineError;

    /// Parses a header received from a node.
    fn try_from(header: &ExportHeader) -> Result<Self, LineError> {
        let start = match header.first {
            0 => Head::genesis(&domain_id(header)?),
            first => Head::from_parts(first, &header.previous_hash, &header.frontier)?,
        };
        Self::continuing(header, start)
    }
}

impl TryFrom<&ExportedEntry> for DecryptedEntry {
    type Error = LineError;

    /// Parses an entry received from a node. The message has no commitment, so the commitment is
    /// computed.
    fn try_from(exported: &ExportedEntry) -> Result<Self, LineError> {
        let salt = digest("salt", &exported.salt)?;
        Ok(Self {
            index: exported.index,
            data: ChainFields {
                time_ms: exported.time_ms,
                session: exported.session,
                sequence: exported.sequence,
                log_index: exported.log_index,
                position: exported.position,
                key: exported.key,
                commitment: entry::commitment(&salt, &exported.entry),
                ciphertext_sha256: digest("ciphertext_sha256", &exported.ciphertext_sha256)?,
            },
            entry: entry::decode_entry(&exported.entry)?,
            salt,
            hash: digest("hash", &exported.hash)?,
        })
    }
}

fn domain_id(header: &ExportHeader) -> Result<DomainId, LineError> {
    header.domain_id.as_slice().try_into().map_err(|_| LineError::Domain)
}

fn digest(field: &'static str, bytes: &[u8]) -> Result<[u8; 32], LineError> {
    bytes.try_into().map_err(|_| LineError::Digest { field })
}

fn to_json(line: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(line).expect("plain structs of texts and numbers always are JSON")
}

fn from_json<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, LineError> {
    serde_json::from_slice(bytes).map_err(|error| LineError::Json { column: error.column() })
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    conclave_export: u32,
    origin: String,
    domain_id: Bytes<16>,
    /// The index of the first exported entry.
    first: u64,
    audit_key: Text<VerifierKey>,
    /// Absent if `first` is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start: Option<StartObject>,
}

/// The chain hash and the frontier before the first exported entry.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StartObject {
    hash: Bytes<32>,
    frontier: Vec<Bytes<32>>,
}

impl From<&Header> for HeaderLine {
    fn from(header: &Header) -> Self {
        Self {
            conclave_export: FORMAT,
            origin: header.audit_key.name().to_owned(),
            domain_id: Bytes(header.domain),
            first: header.start.size,
            audit_key: Text(header.audit_key.clone()),
            start: (header.start.size > 0).then(|| StartObject {
                hash: Bytes(header.start.hash),
                frontier: header.start.frontier().iter().copied().map(Bytes).collect(),
            }),
        }
    }
}

impl TryFrom<HeaderLine> for Header {
    type Error = LineError;

    fn try_from(line: HeaderLine) -> Result<Self, LineError> {
        if line.conclave_export != FORMAT {
            return Err(LineError::Format { found: line.conclave_export });
        }
        if line.origin != line.audit_key.0.name() {
            return Err(LineError::Origin);
        }
        let mut header = Self::whole(line.audit_key.0, line.domain_id.0);
        // A `first` without a start, or the reverse, makes the line differ from its encoding.
        if let Some(StartObject { hash, frontier }) = line.start {
            let frontier: Vec<_> = frontier.iter().map(|node| node.0.to_vec()).collect();
            header.start = Head::from_parts(line.first, &hash.0, &frontier)?;
        }
        Ok(header)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckpointLine {
    checkpoint: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryLine {
    index: u64,
    time_ms: u64,
    session: u64,
    sequence: u64,
    revision: Revision,
    key: u32,
    entry: EntryObject,
    salt: Bytes<32>,
    commitment: Bytes<32>,
    ciphertext_sha256: Bytes<32>,
    hash: Bytes<32>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Revision {
    log_index: u64,
    position: u32,
}

impl From<&DecryptedEntry> for EntryLine {
    fn from(exported: &DecryptedEntry) -> Self {
        let data = &exported.data;
        Self {
            index: exported.index,
            time_ms: data.time_ms,
            session: data.session,
            sequence: data.sequence,
            revision: Revision { log_index: data.log_index, position: data.position },
            key: data.key,
            entry: EntryObject::from(&exported.entry),
            salt: Bytes(exported.salt),
            commitment: Bytes(data.commitment),
            ciphertext_sha256: Bytes(data.ciphertext_sha256),
            hash: Bytes(exported.hash),
        }
    }
}

impl TryFrom<EntryLine> for DecryptedEntry {
    type Error = LineError;

    fn try_from(line: EntryLine) -> Result<Self, LineError> {
        let entry = Entry::from(line.entry);
        entry::check_entry(&entry)?;
        Ok(Self {
            index: line.index,
            data: ChainFields {
                time_ms: line.time_ms,
                session: line.session,
                sequence: line.sequence,
                log_index: line.revision.log_index,
                position: line.revision.position,
                key: line.key,
                commitment: line.commitment.0,
                ciphertext_sha256: line.ciphertext_sha256.0,
            },
            entry,
            salt: line.salt.0,
            hash: line.hash.0,
        })
    }
}

/// The reason why a line of an export, or the corresponding message from a node, is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum LineError {
    /// Invalid JSON, or wrong fields. Columns count from 1.
    #[error("invalid JSON or unexpected fields at column {column}")]
    Json { column: usize },
    #[error("the line is not canonical: it was edited or reformatted after the export")]
    NotCanonical,
    #[error("longer than {MAX_LINE} bytes")]
    TooLong,
    #[error(
        "export format {found}, this version reads 1 and {FORMAT}; use the version that wrote the export"
    )]
    Format { found: u32 },
    #[error(transparent)]
    Start(#[from] HeadError),
    #[error("the name of the audit key does not match the origin in the header")]
    Origin,
    #[error(transparent)]
    AuditKey(#[from] VerifierKeyError),
    #[error("the domain id is not 16 bytes")]
    Domain,
    #[error("{field} is not 32 bytes")]
    Digest { field: &'static str },
    #[error(transparent)]
    Entry(#[from] EntryError),
}
