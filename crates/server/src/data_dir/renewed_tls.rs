//! The file with the certificate that the node has renewed itself. The configured TLS files may be
//! read-only, and two files cannot be replaced in one step.
//!
//! The file lies outside the domain's directory, so a promotion keeps the file.

use std::path::Path;

use conclave_pki::{Identity, TlsFiles, TlsPem, read_private};
use conclave_transport::{Certificates, NodeTlsError};
use zeroize::Zeroizing;

use crate::data_dir::error::DataDirError;
use crate::data_dir::files::{remove_if_present, sync_dir, write_atomically};

pub(super) const NAME: &str = "renewed-tls.pem";

/// Loads the configured certificate, or its renewed successor.
pub(crate) fn load_certificates(
    configured: &TlsFiles,
    data_dir: &Path,
) -> Result<Certificates, NodeTlsError> {
    Certificates::load_with_renewed(configured, &data_dir.join(NAME))
}

/// Stores the successor of `parent`. If the file has `parent`, it becomes the previous file.
pub(crate) fn put(data_dir: &Path, contents: &[u8], parent: &Identity) -> Result<(), DataDirError> {
    let path = data_dir.join(NAME);
    if identity_in(&path).as_ref() == Some(parent)
        && let Ok(previous) = read_private(&path)
    {
        write_atomically(&Certificates::previous_file(&path), &previous)?;
    }
    write_atomically(&path, contents)
}

/// The renewed certificate that a node would use with the data directory `old`, and the contents of its
/// file. `None` if there is no usable one.
pub(crate) fn read_usable(
    configured: &TlsFiles,
    old: &Path,
) -> Option<(Certificates, Zeroizing<Vec<u8>>)> {
    let certificates = load_certificates(configured, old).ok()?;
    let active = certificates.active();
    let renewed = old.join(NAME);
    let mut files = [Certificates::previous_file(&renewed), renewed].into_iter();
    let file = files.find(|file| identity_in(file).as_ref() == Some(active.material.identity()))?;
    Some((certificates, read_private(&file).ok()?))
}

/// The unverified certificate in the previous file.
pub(crate) fn previous_certificate(data_dir: &Path) -> Option<Identity> {
    identity_in(&Certificates::previous_file(&data_dir.join(NAME)))
}

/// Also deletes the remains of an interrupted write.
pub(crate) fn delete(data_dir: &Path) -> Result<(), DataDirError> {
    let renewed = data_dir.join(NAME);
    for path in [Certificates::previous_file(&renewed), renewed] {
        remove_if_present(&path.with_extension("new"))?;
        remove_if_present(&path)?;
    }
    sync_dir(data_dir)
}

fn identity_in(path: &Path) -> Option<Identity> {
    let files = TlsFiles { ca: path.to_owned(), cert: path.to_owned(), key: path.to_owned() };
    TlsPem::read(&files).ok()?.identity().ok()
}
