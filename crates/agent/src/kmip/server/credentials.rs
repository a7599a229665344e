//! The agent's certificate and the pinned keys of its clients, which follow their files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_pki::{PinnedKey, ServerCertificate};
use parking_lot::RwLock;
use tokio_rustls::TlsAcceptor;

use crate::error::SetupError;
use crate::net::{describe_expiry, load_certificate};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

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

pub(super) struct Credentials {
    paths: TlsPaths,
    loaded: RwLock<LoadedFiles>,
}

struct LoadedFiles {
    certificate: ServerCertificate,
    clients: Vec<PinnedClient>,
    acceptor: TlsAcceptor,
}

struct PinnedClient {
    key: PinnedKey,
    path: PathBuf,
}

impl Credentials {
    /// Fails unless all files are usable, so that a wrong path shows at the start.
    pub(super) fn load(paths: TlsPaths) -> Result<Self, SetupError> {
        let certificate = load_certificate(&paths.cert, &paths.key)?;
        let clients =
            paths.clients.iter().map(|path| load_client(path)).collect::<Result<_, _>>()?;
        Ok(Self { paths, loaded: RwLock::new(LoadedFiles::new(certificate, clients)) })
    }

    /// The TLS of the next connection.
    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.loaded.read().acceptor.clone()
    }

    /// The file that pins `key` at present.
    pub(super) fn find_client(&self, key: &PinnedKey) -> Option<PathBuf> {
        let loaded = self.loaded.read();
        loaded.clients.iter().find(|client| client.key == *key).map(|client| client.path.clone())
    }

    pub(super) async fn reload_forever(&self, log: &dyn Fn(&str)) {
        let mut reported = Vec::new();
        loop {
            let problems = self.reload();
            for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
                log(&format!("warning: kmip: {problem}"));
            }
            reported = problems;
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Returns the problems. A client without a usable file is refused, so deleting the file revokes
    /// the client.
    fn reload(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let loaded = load_certificate(&self.paths.cert, &self.paths.key);
        let certificate = loaded.unwrap_or_else(|error| {
            problems.push(format!("keeping the previous certificate: {error}"));
            self.loaded.read().certificate.clone()
        });
        problems.extend(describe_expiry(&certificate).map(|state| {
            format!("the agent's certificate {state}; replace the file of --kmip-tls-cert")
        }));
        let mut clients = Vec::new();
        for path in &self.paths.clients {
            match load_client(path) {
                Ok(client) => clients.push(client),
                Err(error) => problems.push(format!("refusing a client: {error}")),
            }
        }
        *self.loaded.write() = LoadedFiles::new(certificate, clients);
        problems
    }
}

impl LoadedFiles {
    fn new(certificate: ServerCertificate, clients: Vec<PinnedClient>) -> Self {
        let keys = clients.iter().map(|client| client.key.clone()).collect();
        let acceptor = certificate.config_for_pinned_clients(keys).into();
        Self { certificate, clients, acceptor }
    }
}

fn load_client(path: &Path) -> Result<PinnedClient, SetupError> {
    let unusable = |error| SetupError::Invalid(format!("cannot pin {}: {error}", path.display()));
    Ok(PinnedClient { key: PinnedKey::load(path).map_err(unusable)?, path: path.to_owned() })
}
