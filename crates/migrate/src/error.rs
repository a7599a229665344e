//! Why a migration is refused.

use std::io;
use std::path::{Path, PathBuf};

use conclave_input::InputError;

/// A migration was refused or has failed. The source is unchanged.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum MigrateError {
    #[error("cannot {verb} {}: {source}", path.display())]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{} is in use; stop all nodes of the old cluster first", .0.display())]
    InUse(PathBuf),
    #[error(
        "{} has {found} files domains/ID/identity, and the data directory of a member has one; give the data_dir of an old node",
        path.display()
    )]
    NoDomain { path: PathBuf, found: usize },
    #[error(
        "the Raft log in {} has format {found}, so this directory needs no migration; start the node",
        path.display()
    )]
    OtherFormat { path: PathBuf, found: u32 },
    #[error("{} is damaged: {cause}. Migrate from the disk of another node", path.display())]
    Damaged { path: PathBuf, cause: String },
    #[error(
        "the audit log in {} is damaged: {cause}. Migrate from the disk of another node. If no other disk is left, --without-old-audit migrates the keys alone",
        path.display()
    )]
    AuditDamaged { path: PathBuf, cause: String },
    #[error(
        "the audit log in {} has entries that the Raft log lacks, so this disk has lost committed writes. Migrate from the disk of another node. If no other disk is left, --without-old-audit accepts the loss",
        .0.display()
    )]
    LostWrites(PathBuf),
    #[error("this disk has no initialized domain: the record {0} is missing or unreadable")]
    NotInitialized(&'static str),
    /// The operator shares do not fit.
    #[error("{0}")]
    Shares(String),
    #[error(
        "the keys on this disk do not come from the domain of these operator shares; somebody may have changed the disk. Migrate from the disk of another node"
    )]
    NotAuthentic,
    #[error(
        "record {record} cannot be migrated: {cause}. Migrate from the disk of another node, or remove the record with the old version"
    )]
    Record { record: String, cause: String },
    /// Each key id with the parser's error.
    #[error(
        "key policies are enforced now, and this version refuses these policies:\n{}Give a corrected policy for each key with --key-policy KEY-ID=FILE",
        .0.iter().map(|(key, cause)| format!("  {key}: {cause}\n")).collect::<String>()
    )]
    Policies(Vec<(String, String)>),
    #[error("--key-policy names {0}, but no key with this id has a policy")]
    NoSuchPolicy(String),
    #[error(
        "the clock of this machine is {behind_s} s behind the last write on the disk; set the clock"
    )]
    Clock { behind_s: u64 },
    #[error("the new domain cannot be created: {0}")]
    NewDomain(String),
}

impl MigrateError {
    pub(crate) fn io(verb: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { verb, path: path.to_owned(), source }
    }

    pub(crate) fn damaged(path: &Path) -> impl Fn(String) -> Self {
        move |cause| Self::Damaged { path: path.to_owned(), cause }
    }

    pub(crate) fn new_domain(cause: impl ToString) -> Self {
        Self::NewDomain(cause.to_string())
    }
}
