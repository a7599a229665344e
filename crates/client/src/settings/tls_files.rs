//! Loads the files of a client, also during a renewal and after its interruption.
//!
//! A renewal keeps the *previous pair* in `KEY.previous`. That pair takes the place of a certificate
//! that the domain has no record of, or that a fast clock has dated in the future.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_input::time::unix_time;
use conclave_pki::{Identity, IdentityKind, MaterialError, TlsFiles, TlsMaterial};

/// The pair that a client uses.
pub struct UsablePair {
    /// The CA, the certificate and the key.
    pub tls: TlsMaterial,
    /// The certificate in the files, if `tls` is the previous pair.
    pub set_aside: Option<Identity>,
}

impl UsablePair {
    /// The certificate in the files, even if the previous pair has taken its place.
    pub fn in_files(&self) -> &Identity {
        self.set_aside.as_ref().unwrap_or(self.tls.identity())
    }

    /// Whether the certificate in the files only waits for its first valid second. A renewal would
    /// not help: the cluster time never goes back, so it would date the successor as late.
    pub fn awaits_successor(&self) -> bool {
        self.set_aside
            .as_ref()
            .is_some_and(|it| unix_time().as_secs().cast_signed() < it.not_before())
    }
}

/// Loads exactly these files.
pub fn load_pair(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    TlsMaterial::load(files, &[IdentityKind::Client], SystemTime::now())
}

/// Loads the certificate with the key that a renewal has yet to rename into place.
pub fn load_with_staged_key(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    load_pair(&TlsFiles { key: staged_path(&files.key), ..files.clone() })
}

/// A renewal replaces the certificate first, and the key second. In between, the matching key is in
/// the staged file. The third attempt is for a renewal that has ended since the first attempt.
pub fn load_usable(
    files: &TlsFiles,
    is_unrecorded: impl Fn(&Identity) -> bool,
) -> Result<UsablePair, MaterialError> {
    let loaded = match load_pair(files) {
        Err(MaterialError::KeyMismatch) => {
            load_with_staged_key(files).or_else(|_| load_pair(files))
        }
        loaded => loaded,
    };
    let unusable = match &loaded {
        Ok(tls) => Some(tls.identity()).filter(|it| is_unrecorded(it)),
        Err(MaterialError::NotYetValid { identity, .. }) => Some(&**identity),
        Err(_) => None,
    };
    match unusable.and_then(|successor| load_previous(files, successor)) {
        Some(previous) => Ok(previous),
        None => Ok(UsablePair { tls: loaded?, set_aside: None }),
    }
}

/// `None` unless the previous pair is valid, and an ancestor of `successor`.
pub fn load_previous(files: &TlsFiles, successor: &Identity) -> Option<UsablePair> {
    let path = previous_path(&files.key);
    let tls = load_pair(&TlsFiles { ca: files.ca.clone(), cert: path.clone(), key: path }).ok()?;
    let is_ancestor = tls.identity().lineage().may_precede(successor.lineage());
    is_ancestor.then(|| UsablePair { tls, set_aside: Some(successor.clone()) })
}

/// The place of the next version of a file.
pub fn staged_path(path: &Path) -> PathBuf {
    beside(path, ".renewing")
}

/// The file with the key and the chain of the previous pair.
pub fn previous_path(key: &Path) -> PathBuf {
    beside(key, ".previous")
}

/// Appends `ending` to the name. For a symbolic link, the place is beside the target.
pub fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.canonicalize().unwrap_or_else(|_| path.to_owned()).into_os_string();
    name.push(ending);
    name.into()
}
