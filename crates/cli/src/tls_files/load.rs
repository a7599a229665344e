//! Loads the files of a client, also during a renewal and after its interruption.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_pki::{IdentityKind, MaterialError, TlsFiles, TlsMaterial};

use crate::error::CliError;

/// Loads and checks the files. Needs no lock and no right to write.
///
/// A renewal replaces the certificate first, and the key second. In between, the matching key is in
/// the staged file. The third attempt is for a renewal that has ended since the first attempt.
pub(crate) fn load_tls(files: &TlsFiles) -> Result<TlsMaterial, CliError> {
    match load_pair(files) {
        Err(MaterialError::KeyMismatch) => {
            Ok(load_with_staged_key(files).or_else(|_| load_pair(files))?)
        }
        loaded => Ok(loaded?),
    }
}

/// Whether a renewal of one set of files would change the other set.
pub(crate) fn have_common_file(one: &TlsFiles, other: &TlsFiles) -> bool {
    let is_same = |a: &Path, b: &Path| staged_path(a) == staged_path(b);
    is_same(&one.cert, &other.cert) || is_same(&one.key, &other.key)
}

pub(super) fn load_pair(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    TlsMaterial::load(files, &[IdentityKind::Client], SystemTime::now())
}

pub(super) fn load_with_staged_key(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    load_pair(&TlsFiles { key: staged_path(&files.key), ..files.clone() })
}

/// The place of the next version of a file. For a symbolic link, the place is beside the target.
pub(super) fn staged_path(path: &Path) -> PathBuf {
    let mut staged = path.canonicalize().unwrap_or_else(|_| path.to_owned()).into_os_string();
    staged.push(".renewing");
    staged.into()
}
