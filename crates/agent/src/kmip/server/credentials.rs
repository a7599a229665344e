//! The agent's certificate and the pinned keys of its clients, which follow their files.

use std::path::{Path, PathBuf};

use conclave_pki::{PinnedKey, ServerCertificate};
use futures::future::join_all;
use tokio_rustls::TlsAcceptor;

use crate::error::SetupError;
use crate::followed_file::{FileRole, FollowedFile};
use crate::net::open_certificate;

const PIN: FileRole<PinnedKey> =
    FileRole { protocol: "kmip", without: "refusing a client", kept_as: None, inspect: |_| None };

/// The PEM files of the port.
#[derive(Clone, Debug)]
pub struct TlsPaths {
    /// The agent's certificate chain.
    pub cert: PathBuf,
    /// The private key of that certificate.
    pub key: PathBuf,
    /// A certificate for each client. Only its public key counts.
    pub clients: Vec<PathBuf>,
}

impl TlsPaths {
    /// The problems that a start would warn of.
    pub async fn check(self) -> Vec<String> {
        let Credentials { certificate, pins } = Credentials::load(self).await;
        let mut problems = certificate.problems();
        problems.extend(pins.iter().flat_map(FollowedFile::problems));
        problems
    }
}

pub(super) struct Credentials {
    certificate: FollowedFile<ServerCertificate>,
    /// A client without a usable file is refused, so deleting the file revokes the client.
    pins: Vec<FollowedFile<PinnedKey>>,
}

impl Credentials {
    pub(super) async fn load(TlsPaths { cert, key, clients }: TlsPaths) -> Self {
        let pins = clients.into_iter().map(|path| FollowedFile::new(path, PIN, load_pin).loaded());
        let (certificate, pins) = tokio::join!(open_certificate("kmip", cert, key), join_all(pins));
        Self { certificate, pins }
    }

    /// The TLS of the next connection. `None` until the certificate is usable.
    pub(super) fn acceptor(&self) -> Option<TlsAcceptor> {
        let keys = self.pins.iter().filter_map(|pin| pin.content().as_deref().cloned()).collect();
        Some(self.certificate.content()?.config_for_pinned_clients(keys).into())
    }

    /// The file that pins `key` at present.
    pub(super) fn find_client(&self, key: &PinnedKey) -> Option<PathBuf> {
        let pin = self.pins.iter().find(|pin| pin.content().as_deref() == Some(key))?;
        Some(pin.path().to_owned())
    }

    pub(super) async fn reload_forever(&self, log: &dyn Fn(&str)) {
        let pins = self.pins.iter().map(|pin| pin.follow(log));
        tokio::join!(self.certificate.follow(log), join_all(pins));
    }
}

fn load_pin(path: &Path) -> Result<PinnedKey, SetupError> {
    let unusable = |error| SetupError::Invalid(format!("cannot pin {}: {error}", path.display()));
    PinnedKey::load(path).map_err(unusable)
}
