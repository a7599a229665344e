//! Loads the files of a client, and prefers the previous pair to a certificate that this process
//! knows to be unrecorded.

use conclave_client::settings::tls_files::{self, beside};
pub(super) use conclave_client::settings::tls_files::{
    UsablePair, load_pair, load_previous, load_with_staged_key, previous_path, staged_path,
};
use conclave_pki::{Identity, MaterialError, TlsFiles, TlsMaterial};
use parking_lot::{Mutex, MutexGuard};

use crate::error::CliError;

/// The certificates that this process knows to be unrecorded. Every reader of the files must agree,
/// or a reload would undo the fallback.
static UNRECORDED: Mutex<Vec<Identity>> = Mutex::new(Vec::new());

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

pub(super) fn load_usable(files: &TlsFiles) -> Result<UsablePair, MaterialError> {
    tls_files::load_usable(files, |certificate| unrecorded().contains(certificate))
}

pub(super) fn unrecorded() -> MutexGuard<'static, Vec<Identity>> {
    UNRECORDED.lock()
}
