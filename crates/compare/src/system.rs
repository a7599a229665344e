//! The system under test, and the settings that all its clients share.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use conclave_client::{Client, ClientConfig, Endpoint};
use conclave_pki::{Kind, TlsFiles, TlsMaterial, api_client_config};
use conclave_proto::v1;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig as TlsConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::{BoxError, etcd, openbao};

/// Bytes of plaintext, and of etcd's values.
pub(crate) const PAYLOAD_BYTES: usize = 1024;
/// The timeout of an attempt under load, including the connection. Long enough for slow responses.
pub(crate) const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of an attempt after a kill. Conclave's client gives a hanging node the same time.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum System {
    Conclave,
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
    system: System,
    endpoints: Vec<String>,
    material: TlsMaterial,
    tls: Arc<TlsConfig>,
    token: String,
    timeout: Duration,
    /// The id of Conclave's encryption key, created by the first client.
    key: tokio::sync::OnceCell<String>,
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
        let material = TlsMaterial::load(&files, &[Kind::Client], SystemTime::now())?;
        let mut tls = TlsConfig::clone(&*api_client_config(&material)?);
        tls.alpn_protocols = match system {
            System::Openbao => vec![b"http/1.1".to_vec()],
            System::Conclave | System::Etcd => vec![b"h2".to_vec()],
        };
        let (tls, key) = (Arc::new(tls), tokio::sync::OnceCell::new());
        // Start from the clock, because successive runs use the same cluster.
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let names = AtomicU64::new(u64::try_from(since.as_micros())? << 8);
        Ok(Self { system, endpoints, material, tls, token, timeout, key, names })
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

    /// Opens a TLS connection to the endpoint `index`, modulo the number of endpoints.
    pub(crate) async fn connect(&self, index: usize) -> Result<TlsStream<TcpStream>, BoxError> {
        let (address, host) = self.address(index)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(host.to_owned())?;
        Ok(TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?)
    }

    fn address(&self, index: usize) -> Result<(&str, &str), BoxError> {
        let address = &self.endpoints[index % self.endpoints.len()];
        let (host, _) = address.rsplit_once(':').ok_or("an endpoint is host:port")?;
        Ok((address, host))
    }

    /// Creates the client with the given `number`. Successive clients start at different nodes.
    pub(crate) async fn client(self: &Arc<Self>, number: usize) -> Result<AnyClient, BoxError> {
        Ok(match self.system {
            System::Conclave => {
                let mut endpoints = self
                    .endpoints
                    .iter()
                    .map(|e| e.parse())
                    .collect::<Result<Vec<Endpoint>, _>>()?;
                let shift = number % endpoints.len();
                endpoints.rotate_left(shift);
                let (tls, timeout) = (self.material.clone(), Duration::from_secs(30));
                let client = Client::new(ClientConfig { endpoints, domain: None, tls, timeout })?;
                let create_key = || async {
                    let created = client.create_key(v1::CreateKeyRequest::default()).await?;
                    Ok::<_, BoxError>(created.value.key_metadata.unwrap_or_default().key_id)
                };
                let key = self.key.get_or_try_init(create_key).await?.clone();
                AnyClient::Conclave(client, key)
            }
            System::Openbao => AnyClient::Openbao(openbao::Client::new(Arc::clone(self), number)),
            System::Etcd => AnyClient::Etcd(etcd::Client::new(Arc::clone(self), number)),
        })
    }
}

pub(crate) enum AnyClient {
    Conclave(Client, String),
    Openbao(openbao::Client),
    Etcd(etcd::Client),
}

impl AnyClient {
    /// Performs the operation once.
    pub(crate) async fn call(&mut self, op: Operation) -> Result<(), BoxError> {
        match self {
            Self::Conclave(client, key) => match op {
                Operation::Encrypt => {
                    let plaintext = vec![b'x'; PAYLOAD_BYTES];
                    let request =
                        v1::EncryptRequest { key_id: key.clone(), plaintext, ..Default::default() };
                    client.encrypt(request).await?;
                }
                Operation::Write => {
                    client.create_key(v1::CreateKeyRequest::default()).await?;
                }
            },
            Self::Openbao(client) => client.call(op).await?,
            Self::Etcd(client) => client.call(op).await?,
        }
        Ok(())
    }
}
