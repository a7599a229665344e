//! A checkpoint is a signed summary of the audit log. A node signs a checkpoint at the end of an
//! export, and the auditor compares the checkpoint with the hashes computed from the exported
//! entries.
//!
//! The format is a C2SP `tlog-checkpoint` with two extension lines. The first line, the *origin*,
//! names the log by its cluster and its *domain* (one Raft group with its keys).
//!
//! ```text
//! conclave/<cluster>/<domain>
//! <size>
//! <base64 of the RFC 6962 root>
//! head <base64 of the chain's hash>
//! time <milliseconds since the Unix epoch>
//! ```

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_crypto::SigningKey;

use crate::note::{self, NoteError, VerifierKey};
use crate::{Hash, Head};

/// Maximum length of the cluster name and of the domain name in an origin, in bytes.
pub const MAX_LABEL: usize = 63;

/// The unique name of a log and of the key that signs its checkpoints:
/// `conclave/<cluster>/<domain>`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Origin(String);

impl Origin {
    /// Builds the origin from the names of the cluster and the domain.
    ///
    /// # Errors
    /// Fails unless both names consist of 1 to [`MAX_LABEL`] letters, digits, `.`, `-` and `_`.
    pub fn new(cluster: &str, domain: &str) -> Result<Self, OriginError> {
        format!("conclave/{cluster}/{domain}").parse()
    }

    /// The origin as written in a checkpoint.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        let good = |label: &str| {
            (1..=MAX_LABEL).contains(&label.len())
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b))
        };
        let labels = text.strip_prefix("conclave/").and_then(|rest| rest.split_once('/'));
        match labels {
            Some((cluster, domain)) if good(cluster) && good(domain) => Ok(Self(text.to_owned())),
            _ => Err(OriginError),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The size and hashes of a log at a point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The name of the log.
    pub origin: Origin,
    /// The number of entries.
    pub size: u64,
    /// The RFC 6962 root over all entries.
    pub root: Hash,
    /// The hash of the last chain entry.
    pub head: Hash,
    /// Cluster time of the signature, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl Checkpoint {
    /// Creates an unsigned checkpoint of `head`.
    pub fn of(origin: Origin, head: &Head, time_ms: u64) -> Self {
        Self { origin, size: head.size, root: head.root(), head: head.hash, time_ms }
    }

    /// Returns the checkpoint as a signed note, with the origin as the key name.
    pub fn sign(&self, key: &SigningKey) -> String {
        note::sign(&self.body(), self.origin.as_str(), key)
    }

    /// Verifies the signature of `note` and parses the checkpoint.
    ///
    /// # Errors
    /// Fails unless the note is a canonical checkpoint of the log that `key` names, signed by
    /// `key`.
    pub fn verify(note: &str, key: &VerifierKey) -> Result<Self, NoteError> {
        let text = note::open(note, key)?;
        let checkpoint = Self::parse(text).ok_or(NoteError::NotACheckpoint)?;
        // A checkpoint has exactly one valid note. The comparison rejects non-canonical numbers and
        // base64, and signature verification rejects non-canonical signatures.
        match checkpoint.body() == text && checkpoint.origin.as_str() == key.name() {
            true => Ok(checkpoint),
            false => Err(NoteError::NotACheckpoint),
        }
    }

    fn body(&self) -> String {
        format!(
            "{}\n{}\n{}\nhead {}\ntime {}\n",
            self.origin,
            self.size,
            STANDARD.encode(self.root),
            STANDARD.encode(self.head),
            self.time_ms
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let digest = |line: &str| STANDARD.decode(line).ok()?.try_into().ok();
        let mut lines = text.lines();
        let checkpoint = Self {
            origin: lines.next()?.parse().ok()?,
            size: lines.next()?.parse().ok()?,
            root: digest(lines.next()?)?,
            head: digest(lines.next()?.strip_prefix("head ")?)?,
            time_ms: lines.next()?.strip_prefix("time ")?.parse().ok()?,
        };
        lines.next().is_none().then_some(checkpoint)
    }
}

/// An error from parsing an [`Origin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "an audit log is named conclave/CLUSTER/DOMAIN, each name 1 to {MAX_LABEL} letters, digits, '.', '-' or '_'"
)]
pub struct OriginError;
