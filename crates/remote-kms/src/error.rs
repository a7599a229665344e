//! The error of every operation.

/// Keeps the status small, whatever a remote server has written.
const CHARS_MAX: usize = 400;

/// Why the KMS is unusable now. Every cause can end without a restart, so callers retry.
///
/// Every client can read the text in the status. The text has no secret, and only printable ASCII.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KmsError(String);

impl KmsError {
    pub(crate) fn new(text: impl std::fmt::Display) -> Self {
        let shown = |it: char| if it == ' ' || it.is_ascii_graphic() { it } else { '?' };
        Self(text.to_string().chars().take(CHARS_MAX).map(shown).collect())
    }
}

/// Why a call with a key has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The KMS works, but refuses the credentials or this key.
    #[error(transparent)]
    Refused(KmsError),
    /// The KMS is unreachable or overloaded, or the credentials are unavailable.
    #[error(transparent)]
    Failed(#[from] KmsError),
}

impl CallError {
    pub(crate) fn into_reason(self) -> KmsError {
        let (Self::Refused(reason) | Self::Failed(reason)) = self;
        reason
    }
}
