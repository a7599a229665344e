//! The refusals that concern the key journal.

use conclave_proto::RefusalCause;

use super::exception::Exception;

/// The reason why the key journal stops a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum JournalRefusal {
    #[error("{given:?} is no mode of the key journal; the modes are off, follow and require")]
    UnknownMode { given: String },
    #[error("only the modes follow and require can adopt a repository")]
    AdoptionWhileOff,
    #[error(
        "{arn} is waiting for its new key material to reach the backup repository; try again, or \
         see `conclave backup journal status`"
    )]
    Unsaved { arn: String },
    #[error(
        "{arn} has a rotation in progress, which waits for the backup repository; see `conclave \
         backup journal status`"
    )]
    RotationUnsaved { arn: String },
    #[error(
        "{arn} has only versions from the key journal, which decrypt but do not encrypt; add the \
         links to its other copies again, or rotate the key"
    )]
    OnlyRestored { arn: String },
    #[error(
        "the key belongs to the account {id}, which the backup has removed or has no free name for; \
         restore an older backup to get the key"
    )]
    AccountUnusable { id: String },
    #[error("the key belongs to the account {name}, which is {state}, and so gets no key back")]
    AccountClosed { name: String, state: &'static str },
    #[error(
        "the grants or stored keys of the destroyed key are still being deleted; try again in a minute"
    )]
    DestructionUnfinished,
}

impl JournalRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::UnknownMode { .. } | Self::AdoptionWhileOff => Exception::Validation,
            Self::Unsaved { .. }
            | Self::OnlyRestored { .. }
            | Self::AccountUnusable { .. }
            | Self::AccountClosed { .. } => Exception::InvalidState,
            Self::RotationUnsaved { .. } | Self::DestructionUnfinished => Exception::Conflict,
        }
    }

    pub(super) fn cause(&self) -> Option<RefusalCause> {
        matches!(self, Self::Unsaved { .. } | Self::RotationUnsaved { .. })
            .then_some(RefusalCause::KeyUnsaved)
    }
}
