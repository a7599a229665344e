//! The system under test, and the settings that all its clients share.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use conclave_input::time::unix_time;
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial, api_client_config};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig as TlsConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// An error that ends the measurement. `scripts/compare` prints the message.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Bytes of plaintext, and of etcd's values.
pub(crate) const PAYLOAD_BYTES: usize = 1024;
/// The timeout of an attempt under load, including the connection. Long enough for slow responses.
pub(crate) const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of an attempt after a kill. Conclave's client gives a hanging node the same time.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum System {
    /// Conclave through gRPC.
    Conclave,
    /// Conclave through the AWS API of its nodes.
    ConclaveAws,
    /// Conclave through the AWS API of an agent. The endpoint is the agent's port.
    ConclaveAgent,
    Openbao,
    Etcd,
}

/// The operation that each client repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Operation {
    /// Encrypt 1 KiB under one key. Not for etcd.
    Encrypt,
    /// Write durably to a quorum: create a key, or put 1 KiB under a new name in etcd.
    Write,
}

/// The addresses and credentials of the system under test.
pub(crate) struct Target {
    pub(crate) system: System,
    pub(crate) endpoints: Vec<String>,
    pub(crate) material: TlsMaterial,
    tls: Arc<TlsConfig>,
    token: String,
    timeout: Duration,
    /// A counter that gives each write a unique name.
    names: AtomicU64,
}

impl Target {
    pub(crate) fn new(
        system: System,
        endpoints: Vec<String>,
        dir: &Path,
        token: String,
        timeout: Duration,
    ) -> Result<Self, BoxError> {
        let files = TlsFiles {
            ca: dir.join("ca.pem"),
            cert: dir.join("client.pem"),
            key: dir.join("client.key"),
        };
        let material = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?;
        let mut tls = TlsConfig::clone(&*api_client_config(&material)?);
        tls.alpn_protocols = match system {
            System::ConclaveAws | System::ConclaveAgent | System::Openbao => {
                vec![b"http/1.1".to_vec()]
            }
            System::Conclave | System::Etcd => vec![b"h2".to_vec()],
        };
        let tls = Arc::new(tls);
        // Start from the clock, because successive runs use the same cluster.
        let since = unix_time();
        let names = AtomicU64::new(u64::try_from(since.as_micros())? << 8);
        Ok(Self { system, endpoints, material, tls, token, timeout, names })
    }

    pub(crate) fn unique_name(&self) -> String {
        format!("{:020x}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// The host:port of the endpoint `index`, modulo the number of endpoints.
    pub(crate) fn endpoint(&self, index: usize) -> &str {
        &self.endpoints[index % self.endpoints.len()]
    }

    /// Opens a TCP connection to the endpoint `index`.
    pub(crate) async fn connect_plain(&self, index: usize) -> Result<TcpStream, BoxError> {
        let stream = TcpStream::connect(self.endpoint(index)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Opens a TLS connection to the endpoint `index`.
    pub(crate) async fn connect(&self, index: usize) -> Result<TlsStream<TcpStream>, BoxError> {
        let (host, _) = self.endpoint(index).rsplit_once(':').ok_or("an endpoint is host:port")?;
        let stream = self.connect_plain(index).await?;
        let name = ServerName::try_from(host.to_owned())?;
        Ok(TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?)
    }
}
