//! The age public key (`age1…`) of an operator who receives a share.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

#[derive(Clone)]
pub(crate) struct Recipient(PublicKey);

#[cfg(feature = "age")]
type PublicKey = age::x25519::Recipient;
/// Without the feature, no text parses as a recipient.
#[cfg(not(feature = "age"))]
type PublicKey = std::convert::Infallible;

impl Recipient {
    /// Encrypts `secret` into the age file format.
    #[cfg(feature = "age")]
    pub(crate) fn encrypt(&self, secret: &[u8]) -> Result<Vec<u8>, RecipientError> {
        age::encrypt(&self.0, secret).map_err(|_| RecipientError)
    }

    #[cfg(not(feature = "age"))]
    pub(crate) fn encrypt(&self, _secret: &[u8]) -> Result<Vec<u8>, RecipientError> {
        match self.0 {}
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Recipient {
    type Err = RecipientError;

    #[cfg(feature = "age")]
    fn from_str(text: &str) -> Result<Self, RecipientError> {
        text.parse().map(Self).map_err(|_| RecipientError)
    }

    #[cfg(not(feature = "age"))]
    fn from_str(_text: &str) -> Result<Self, RecipientError> {
        Err(RecipientError)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(
    feature = "age",
    error("invalid age recipient; give the public key from age-keygen, which begins with age1")
)]
#[cfg_attr(
    not(feature = "age"),
    error("this binary was built without age; install a package, or build with `--features age`")
)]
pub(crate) struct RecipientError;
