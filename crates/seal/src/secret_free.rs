//! The encrypted messages that have no field for a key, a share, a PIN or a credential.
//!
//! Every decryption returns a [`Secret`], but most records hold only names, policies and dates. Any
//! file may decode those. A message that is not listed here needs `Secret::expose`, and so a file
//! that `docs/reference/secret-files.md` lists.

#![expect(clippy::disallowed_methods, reason = "decodes the messages that hold no secret")]

use conclave_crypto::Secret;
use conclave_proto::{peer, record};
use prost::{DecodeError, Message};

/// A message that is stored or sent encrypted, but has no field for a secret.
pub trait SecretFree: Sized {
    /// Decodes the result of a decryption.
    ///
    /// # Errors
    /// [`DecodeError`] if the plaintext is malformed.
    fn from_plaintext(plaintext: &Secret) -> Result<Self, DecodeError>;
}

macro_rules! secret_free {
    ($($message:ty,)*) => {$(
        impl SecretFree for $message {
            fn from_plaintext(plaintext: &Secret) -> Result<Self, DecodeError> {
                Self::decode(plaintext.expose())
            }
        }
    )*};
}

secret_free! {
    peer::NodeDescription,
    record::AccessSettings,
    record::Account,
    record::AccountIndex,
    record::Alias,
    record::ApprovalRequest,
    record::CertificateEntry,
    record::CertificateFamily,
    record::Grant,
    record::KeyPolicy,
    record::Link,
    record::Removals,
    record::Residency,
    record::Role,
    record::RoleTrusts,
    record::ScheduledAction,
    record::Services,
    record::StoredKey, // its value is a ciphertext under the parent key
    record::StoredKeyName,
    record::SyncTask,
    record::Tombstone,
}
