//! `[tls]`: the files with the node's certificate, its key and the trusted CAs.

use std::path::{Path, PathBuf};

use conclave_pki::TlsFiles;
use serde::Deserialize;

/// `[tls]` as written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl RawTls {
    /// The files, with relative paths starting at `base_dir`.
    pub(super) fn resolve(self, base_dir: &Path) -> TlsFiles {
        TlsFiles {
            ca: base_dir.join(self.ca),
            cert: base_dir.join(self.cert),
            key: base_dir.join(self.key),
        }
    }
}
