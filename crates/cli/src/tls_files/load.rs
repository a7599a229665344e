//! Loads the files of a client, also during a renewal and after its interruption.
//!
//! A renewal keeps the *previous pair* in `KEY.previous`. That pair takes the place of a certificate
//! that the domain has no record of, or that a fast clock has dated in the future.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_pki::{Identity, IdentityKind, MaterialError, TlsFiles, TlsMaterial};
use parking_lot::{Mutex, MutexGuard};

use crate::error::CliError;
use crate::time::now_secs;

/// The certificates that this process knows to be unrecorded. Every reader of the files must agree,
/// or a reload would undo the fallback.
static UNRECORDED: Mutex<Vec<Identity>> = Mutex::new(Vec::new());

/// The pair that a client uses.
pub(super) struct UsablePair {
    pub(super) tls: TlsMaterial,
    /// The certificate in the files, if `tls` is the previous pair.
    pub(super) set_aside: Option<Identity>,
}

impl UsablePair {
    /// The certificate in the files, even if the previous pair has taken its place.
    pub(super) fn in_files(&self) -> &Identity {
        self.set_aside.as_ref().unwrap_or(self.tls.identity())
    }

    /// Whether the certificate in the files only waits for its first valid second. A renewal would
    /// not help: the cluster time never goes back, so it would date the successor as late.
    pub(super) fn awaits_successor(&self) -> bool {
        self.set_aside.as_ref().is_some_and(|it| now_secs() < it.not_before())
    }
}

/// Loads and checks the files. Needs no lock and no right to write.
pub(crate) fn load_tls(files: &TlsFiles) -> Result<TlsMaterial, CliError> {
    Ok(load_usable(files)?.tls)
}

/// Whether a renewal has left a previous pair.
pub(crate) fn has_previous(files: &TlsFiles) -> bool {
    previous_path(&files.key).exists()
}

/// Whether a renewal of one set of files would change the other set.
pub(crate) fn have_common_file(one: &TlsFiles, other: &TlsFiles) -> bool {
    overlap(&resolve_links(one), &resolve_links(other))
}

/// Like [`have_common_file`], for paths without links.
pub(super) fn overlap(one: &TlsFiles, other: &TlsFiles) -> bool {
    one.cert == other.cert || one.key == other.key
}

pub(super) fn resolve_links(files: &TlsFiles) -> TlsFiles {
    TlsFiles { ca: files.ca.clone(), cert: beside(&files.cert, ""), key: beside(&files.key, "") }
}

pub(super) fn load_pair(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    TlsMaterial::load(files, &[IdentityKind::Client], SystemTime::now())
}

pub(super) fn load_with_staged_key(files: &TlsFiles) -> Result<TlsMaterial, MaterialError> {
    load_pair(&TlsFiles { key: staged_path(&files.key), ..files.clone() })
}

/// A renewal replaces the certificate first, and the key second. In between, the matching key is in
/// the staged file. The third attempt is for a renewal that has ended since the first attempt.
pub(super) fn load_usable(files: &TlsFiles) -> Result<UsablePair, MaterialError> {
    let loaded = match load_pair(files) {
        Err(MaterialError::KeyMismatch) => {
            load_with_staged_key(files).or_else(|_| load_pair(files))
        }
        loaded => loaded,
    };
    let unusable = match &loaded {
        Ok(tls) => Some(tls.identity()).filter(|it| unrecorded().contains(it)),
        Err(MaterialError::NotYetValid { identity, .. }) => Some(&**identity),
        Err(_) => None,
    };
    match unusable.and_then(|successor| load_previous(files, successor)) {
        Some(previous) => Ok(previous),
        None => Ok(UsablePair { tls: loaded?, set_aside: None }),
    }
}

/// `None` unless the previous pair is valid, and an ancestor of `successor`.
pub(super) fn load_previous(files: &TlsFiles, successor: &Identity) -> Option<UsablePair> {
    let path = previous_path(&files.key);
    let tls = load_pair(&TlsFiles { ca: files.ca.clone(), cert: path.clone(), key: path }).ok()?;
    let is_ancestor = tls.identity().lineage().may_precede(successor.lineage());
    is_ancestor.then(|| UsablePair { tls, set_aside: Some(successor.clone()) })
}

pub(super) fn unrecorded() -> MutexGuard<'static, Vec<Identity>> {
    UNRECORDED.lock()
}

/// The place of the next version of a file.
pub(super) fn staged_path(path: &Path) -> PathBuf {
    beside(path, ".renewing")
}

/// The file with the key and the chain of the previous pair.
pub(super) fn previous_path(key: &Path) -> PathBuf {
    beside(key, ".previous")
}

/// For a symbolic link, the place is beside the target.
fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.canonicalize().unwrap_or_else(|_| path.to_owned()).into_os_string();
    name.push(ending);
    name.into()
}
