//! The TLS files of links, in `links/NAME/` beside the configuration.

use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial, TlsPem};

/// The checked files of a link: the other domain's CA, and a certificate from that CA.
pub(crate) struct LinkTls {
    pub(crate) material: TlsMaterial,
    /// Changes with any of the files.
    pub(crate) digest: [u8; 32],
}

impl LinkTls {
    /// Reads the files of the link `name`. `None` if the link has no folder in `links_dir`.
    pub(crate) fn load(links_dir: &Path, name: &str) -> Result<Option<Self>, String> {
        let dir = links_dir.join(name);
        if dir.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(None);
        }
        let files = TlsFiles {
            ca: dir.join("ca.pem"),
            cert: dir.join("client.pem"),
            key: dir.join("client.key"),
        };
        let unusable =
            |reason: String| format!("the files in links/{name}/ are unusable: {reason}");
        let pem = TlsPem::read(&files).map_err(|error| unusable(error.to_string()))?;
        let material = pem.check(&[IdentityKind::Client, IdentityKind::Node], SystemTime::now());
        let material = material.map_err(|error| unusable(error.to_string()))?;
        Ok(Some(Self { material, digest: pem.digest() }))
    }

    /// The Unix time in seconds at which the certificate or its CA is due for renewal.
    pub(crate) fn renew_after(&self) -> i64 {
        self.material.expiry().and(self.material.issuer_expiry()).renew_after
    }
}
