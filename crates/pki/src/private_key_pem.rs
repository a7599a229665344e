//! The text of a private key.

#![expect(clippy::disallowed_methods, reason = "writes a private key to its file")]

use std::{fmt, path::Path};

use rcgen::KeyPair;
use zeroize::Zeroizing;

use crate::files::{FileError, write_private};

/// A private key as PKCS#8 PEM: wiped when dropped, hidden from `Debug`.
pub struct PrivateKeyPem(Zeroizing<String>);

impl PrivateKeyPem {
    pub(crate) fn from_key(key: &KeyPair) -> Self {
        Self(Zeroizing::new(key.serialize_pem()))
    }

    /// Creates a file with the key, as [`write_private`] does.
    ///
    /// # Errors
    /// If the file exists, or cannot be written and synced.
    pub fn write_to(&self, path: &Path) -> Result<(), FileError> {
        write_private(path, self.expose().as_bytes())
    }

    /// The PEM text. Do not keep copies.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKeyPem(hidden)")
    }
}
