//! The errors of backups.

use conclave_pki::domain::DomainId;

/// Why a backup cannot be made, found or used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum BackupError {
    #[error("{0} is neither a directory nor a URL of the form s3://BUCKET/PREFIX")]
    InvalidLocation(String),
    #[error(
        "no credentials for {0}; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_METADATA_ENDPOINT for the role of an EC2 instance"
    )]
    NoCredentials(String),
    #[error(
        "cannot open {0}: this binary was built without S3; install a package, or build with \
         `--features s3`"
    )]
    BuiltWithoutS3(String),
    /// The repository cannot be opened, listed or changed. `reason` ends with the next step.
    #[error("cannot {verb} {location}: {reason}")]
    Storage { verb: &'static str, location: String, reason: String },
    #[error("cannot list {location}: {reason}")]
    Linked { location: String, reason: String },
    #[error(transparent)]
    Record(#[from] conclave_store::ReadError),
    #[error("cannot use a temporary file: {0}; check the free space, or set TMPDIR")]
    Scratch(#[from] std::io::Error),
    #[error(
        "{0} contains no backup; check the location, which is the parent of `snapshots`, and the job that should write the backups"
    )]
    NoBackup(String),
    #[error("{location} has no backup {id}; see `conclave backup list`")]
    UnknownId { location: String, id: String },
    #[error("the node sent an invalid backup: {0}; try again, with another node")]
    InvalidSource(Defect),
    #[error(
        "backup {later} in {location} is from a later recovery, restore or promotion of the domain, \
         so this cluster is an old group, and deletes no backups; stop its nodes. If you have given \
         up the later history instead, move the manifests of that history out of the repository"
    )]
    Superseded { location: String, later: String },
    #[error("backup {id} cannot be restored: {defect}")]
    Invalid { id: String, defect: Defect },
    /// The store has failed, which says nothing about the backup.
    #[error("backup {id} was not read: {defect}")]
    Unread { id: String, defect: Defect },
}

/// The reason why a backup fails verification. `object` is a path in the repository.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Defect {
    #[error("{object} is missing")]
    Missing { object: String },
    #[error("{object} is unreadable: {reason}")]
    Unreadable { object: String, reason: String },
    #[error("{object} is unreachable: {reason}")]
    Unreachable { object: String, reason: String },
    #[error("{object} is empty")]
    Empty { object: String },
    #[error("{object} is truncated after {bytes} bytes")]
    Truncated { object: String, bytes: u64 },
    #[error("{object} was altered: {evidence}")]
    Altered { object: String, evidence: String },
    #[error("audit entries were archived while the backup was written; make a new backup")]
    Archived,
    #[error("the manifest is truncated or altered: {0}")]
    Malformed(&'static str),
    #[error("the manifest has format {0}; use a newer version of conclave")]
    Format(u32),
    #[error(
        "the backup is foreign: domain id {found} has signed it, not {expected}. Either the backup \
         is of another cluster, or the operator shares were replaced later. In the second case, \
         give the earlier id from your own records with --domain-id"
    )]
    Foreign { found: DomainId, expected: DomainId },
}

impl Defect {
    pub(crate) fn altered(object: &str, evidence: impl ToString) -> Self {
        Self::Altered { object: object.to_owned(), evidence: evidence.to_string() }
    }

    pub(crate) fn unreadable(object: &str, reason: impl ToString) -> Self {
        Self::Unreadable { object: object.to_owned(), reason: reason.to_string() }
    }

    /// The error for the backup `id`.
    pub fn of(self, id: &str) -> BackupError {
        match self {
            Self::Unreachable { .. } => BackupError::Unread { id: id.to_owned(), defect: self },
            _ => BackupError::Invalid { id: id.to_owned(), defect: self },
        }
    }

    /// Whether the object may be intact, although it was not read.
    pub(crate) fn is_unread(&self) -> bool {
        matches!(self, Self::Unreadable { .. } | Self::Unreachable { .. })
    }
}

/// Something else is in the place of the file or the folder with this name.
#[derive(Debug, thiserror::Error)]
#[error("{0} is a link or a special file, which Conclave never opens; copy with `cp -L`")]
pub(crate) struct NotAFile(pub(crate) String);

impl From<NotAFile> for std::io::Error {
    fn from(error: NotAFile) -> Self {
        Self::other(error)
    }
}
