//! What can be wrong with an object of the key journal.

use conclave_pki::domain::DomainId;

/// An object whose keys a restore cannot use. The other objects are not affected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{object} {fault}")]
pub struct JournalProblem {
    /// The path in the repository.
    pub object: String,
    /// What is wrong.
    pub fault: JournalFault,
}

/// The fault of an object. Each message continues the object's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum JournalFault {
    #[error("is missing; look for it in copies and in old versions of the repository")]
    Missing,
    #[error("is unreadable: {0}")]
    Unreadable(String),
    #[error("is unreachable: {0}")]
    Unreachable(String),
    #[error("was altered: {0}")]
    Altered(&'static str),
    #[error(
        "is foreign: domain id {found} has signed it. It is of another cluster, or from before the operator shares were replaced"
    )]
    Foreign { found: DomainId },
    #[error("was written by a newer version of conclave; restore with that version")]
    Newer,
    #[error(
        "cannot be decrypted: it needs the domain key in backup {backup}, and operator shares of generation {generation}; give these shares too, if the backup is intact"
    )]
    Undecryptable { backup: String, generation: u64 },
}

impl JournalFault {
    /// A word for scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Unreadable(_) | Self::Unreachable(_) => "unreadable",
            Self::Altered(_) => "altered",
            Self::Foreign { .. } => "foreign",
            Self::Newer => "newer",
            Self::Undecryptable { .. } => "undecryptable",
        }
    }

    /// The problem of `object`.
    pub fn of(self, object: impl ToString) -> JournalProblem {
        JournalProblem { object: object.to_string(), fault: self }
    }
}
