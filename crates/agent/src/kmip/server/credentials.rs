//! The agent's certificate and the pinned keys of its clients, which follow their files.

use std::path::PathBuf;

use conclave_pki::{PinnedKey, ServerCertificate};
use futures::future::join_all;
use tokio_rustls::TlsAcceptor;

use super::pins::Pins;
use crate::followed_file::{FileRole, FollowedFile};
use crate::net::open_certificate;

const PIN: FileRole<Pins> =
    FileRole { protocol: "kmip", without: "refusing a client", kept_as: None, inspect: |_| None };

/// The PEM files of the port.
#[derive(Clone, Debug)]
pub struct TlsPaths {
    /// The agent's certificate chain.
    pub cert: PathBuf,
    /// The private key of that certificate.
    pub key: PathBuf,
    /// The clients' certificates, or directories of them. Only the public keys count.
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
    pins: Vec<FollowedFile<Pins>>,
}

impl Credentials {
    pub(super) async fn load(TlsPaths { cert, key, clients }: TlsPaths) -> Self {
        // Blocking: a followed file runs its loader on a neighbour's thread.
        let follow = |path| FollowedFile::new(path, PIN, Pins::load).with_flaws(Pins::flaws);
        let pins = clients.into_iter().map(|path| follow(path).loaded());
        let (certificate, pins) = tokio::join!(open_certificate("kmip", cert, key), join_all(pins));
        Self { certificate, pins }
    }

    /// The TLS of the next connection. `None` until the certificate is usable.
    pub(super) fn acceptor(&self) -> Option<TlsAcceptor> {
        let mut keys = Vec::new();
        for pins in self.pins.iter().filter_map(FollowedFile::content) {
            keys.extend(pins.clients.iter().map(|(key, _)| key.clone()));
        }
        Some(self.certificate.content()?.config_for_pinned_clients(keys).into())
    }

    /// The file that pins `key` at present.
    pub(super) fn find_client(&self, key: &PinnedKey) -> Option<PathBuf> {
        self.pins.iter().filter_map(FollowedFile::content).find_map(|pins| {
            pins.clients.iter().find(|(pinned, _)| pinned == key).map(|(_, file)| file.clone())
        })
    }

    pub(super) async fn reload_forever(&self, log: &dyn Fn(&str)) {
        let pins = self.pins.iter().map(|pin| pin.follow(log));
        tokio::join!(self.certificate.follow(log), join_all(pins));
    }
}
