//! The early end of an operation.

use conclave_pki::issuing::IssuingError;

use super::computation::Computation;
use super::link_question::LinkQuestion;
use super::plan::DecideError;
use super::store_question::StoreQuestion;
use crate::model::refusal::Refusal;
use crate::model::refusal::account::AccountRefusal;
use crate::model::refusal::certificate::CertificateRefusal;
use crate::model::refusal::identity::IdentityRefusal;
use crate::model::refusal::integration::IntegrationRefusal;
use crate::model::refusal::invalid::Invalid;
use crate::model::refusal::journal::JournalRefusal;
use crate::model::refusal::key_store::KeyStoreRefusal;
use crate::model::refusal::link::LinkRefusal;
use crate::model::refusal::mark::MarkRefusal;
use crate::model::refusal::stored_key::StoredKeyRefusal;

/// The reason why an operation ends without a response.
pub(crate) enum Abort {
    /// An expected outcome. The plan has an audit entry, but no writes.
    Refused(Refusal),
    /// An internal error, without a plan.
    Failed(DecideError),
    /// A slow computation must run first.
    NeedsComputation(Computation),
    /// Another domain must answer first.
    NeedsAnswer(Box<LinkQuestion>),
    /// A key store must answer first.
    NeedsStore(Box<StoreQuestion>),
    /// The operation has used up its turn, and keeps its progress for the next decision.
    NeedsTurn,
}

impl From<AccountRefusal> for Abort {
    fn from(refusal: AccountRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<MarkRefusal> for Abort {
    fn from(refusal: MarkRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<LinkRefusal> for Abort {
    fn from(refusal: LinkRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<JournalRefusal> for Abort {
    fn from(refusal: JournalRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<StoredKeyRefusal> for Abort {
    fn from(refusal: StoredKeyRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<IntegrationRefusal> for Abort {
    fn from(refusal: IntegrationRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<IdentityRefusal> for Abort {
    fn from(refusal: IdentityRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<KeyStoreRefusal> for Abort {
    fn from(refusal: KeyStoreRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<Box<StoreQuestion>> for Abort {
    fn from(question: Box<StoreQuestion>) -> Self {
        Self::NeedsStore(question)
    }
}

impl From<Computation> for Abort {
    fn from(computation: Computation) -> Self {
        Self::NeedsComputation(computation)
    }
}

impl From<Refusal> for Abort {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Invalid> for Abort {
    fn from(invalid: Invalid) -> Self {
        Self::Refused(invalid.into())
    }
}

impl From<DecideError> for Abort {
    fn from(error: DecideError) -> Self {
        Self::Failed(error)
    }
}

impl From<CertificateRefusal> for Abort {
    fn from(refusal: CertificateRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<IssuingError> for Abort {
    fn from(error: IssuingError) -> Self {
        Self::Refused(error.into())
    }
}
