//! The file with the certificate that the node has renewed itself. The configured TLS files may be
//! read-only, and two files cannot be replaced in one step.
//!
//! The file lies outside the domain's directory, so a promotion keeps the file.

use std::path::Path;

use conclave_pki::TlsFiles;
use conclave_transport::{Certificates, NodeTlsError};

use crate::data_dir::error::DataDirError;
use crate::data_dir::files::{remove_if_present, sync_dir, write_atomically};

const NAME: &str = "renewed-tls.pem";

/// Loads the configured certificate, or its renewed successor.
pub(crate) fn load_certificates(
    configured: &TlsFiles,
    data_dir: &Path,
) -> Result<Certificates, NodeTlsError> {
    Certificates::load_with_renewed(configured, &data_dir.join(NAME))
}

pub(crate) fn put(data_dir: &Path, contents: &[u8]) -> Result<(), DataDirError> {
    write_atomically(&data_dir.join(NAME), contents)
}

/// Also deletes the remains of an interrupted write.
pub(crate) fn delete(data_dir: &Path) -> Result<(), DataDirError> {
    let path = data_dir.join(NAME);
    remove_if_present(&path.with_extension("new"))?;
    remove_if_present(&path)?;
    sync_dir(data_dir)
}
