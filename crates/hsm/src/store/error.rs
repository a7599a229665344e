//! Why a key store's token has given no answer.

use cryptoki::error::Error;

use crate::error::{HsmError, classify_error};

/// No message contains a PIN, or names a setting of the seal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum StoreError {
    #[error("the token has no object with this label")]
    Missing,
    #[error("the object with this label has another fingerprint")]
    Differs,
    /// The object is unfit, or the token refuses this use. Other objects may work.
    #[error("{0}")]
    Unusable(String),
    /// The attempt has cost one of the token's tries.
    #[error("the token refused the PIN")]
    PinRefused,
    /// The token's state forbids a login, so the PIN was not tried.
    #[error("{0}")]
    PinNotTried(String),
    /// The session, the login or the whole token is lost. Only a new [`Token`](super::Token) helps.
    #[error("{0}")]
    Failed(String),
}

impl StoreError {
    /// Converts an error of a login. `settings` tells where the module and the token are named.
    pub fn of_login(error: &HsmError, settings: &str) -> Self {
        match error {
            HsmError::PinRefused { .. } => Self::PinRefused,
            HsmError::PinLastTry { .. } => Self::last_try(),
            HsmError::PinLocked | HsmError::PinNotReady => Self::PinNotTried(error.to_string()),
            HsmError::Module { path, reason } => Self::Failed(format!(
                "cannot load the PKCS#11 module {}: {reason}; check {settings}, and that the vendor's software is installed",
                path.display()
            )),
            HsmError::TokenAbsent { selector } => Self::Failed(format!(
                "no token {selector} is present; insert the token, or check {settings} against `pkcs11-tool --module … --list-token-slots`"
            )),
            HsmError::TokenAmbiguous { selector, found } => Self::Failed(format!(
                "{found} tokens {selector} are present; select one by its serial number in {settings}"
            )),
            HsmError::Failed { function, code } => Self::of_failure(function, code),
            other => Self::Failed(other.to_string()),
        }
    }

    pub(super) fn last_try() -> Self {
        Self::PinNotTried("one more wrong PIN locks the token, so no login is tried; reset the counter with a manual login (`pkcs11-tool --module … --login --list-objects`)".to_owned())
    }

    pub(super) fn unusable(reason: &str) -> Self {
        Self::Unusable(reason.to_owned())
    }

    fn of_failure(function: &str, code: &str) -> Self {
        Self::Failed(format!("the token failed in {function}: {code}; check the HSM and its log"))
    }
}

/// Converts the error of a call in a logged-in session.
impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match classify_error(&error) {
            HsmError::Failed { function, code } => Self::of_failure(&function, &code),
            refusal @ HsmError::Refused { .. } => Self::Unusable(refusal.to_string()),
            other => Self::Failed(other.to_string()),
        }
    }
}
