//! The port, through real TLS sockets.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_agent::kmip::import::{ImportError, SourceServer, import};
use conclave_agent::kmip::{Engine, Entrance, Item, TlsPaths, serve};
use conclave_pki::{CertificateAuthority, IssuedCertificate, create_ca, write_private};
use conclave_prerequisites::has_programs;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use super::client::*;

/// A certificate of X.509 v1, which OpenSSL 3.0 writes if it is given no extension.
const OLD_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBJDCBywIUf9b+tEi56fLbAN3jElTu8SAGXDwwCgYIKoZIzj0EAwIwFTETMBEG
A1UEAwwKb2xkLWNsaWVudDAeFw0yNjEyMzAwMzA3NTlaFw0yNjEyMzEwMzA3NTla
MBUxEzARBgNVBAMMCm9sZC1jbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNC
AARRb0ojS4oOhnXnaG7JU+yQDU96zG0qLsm/gkvgKTxkxM99R/MasQ5wwCW1NUqC
Uijj9ayh0cVc30dtnctO78RXMAoGCCqGSM49BAMCA0gAMEUCIQCFIeDKi5C2CT5a
MXMlYpqNmDLXz9go1ORbcmb7MjBjhwIgYoEgC4lv+OdtpdtqR4LCxCJsQn1zlxnc
hKO68SNCfS4=
-----END CERTIFICATE-----";
const OLD_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgz0y07RRfxNOLmFLh
1YXU1nF0e79VEf92mrFLGxAiSoOhRANCAARRb0ojS4oOhnXnaG7JU+yQDU96zG0q
Lsm/gkvgKTxkxM99R/MasQ5wwCW1NUqCUijj9ayh0cVc30dtnctO78RX
-----END PRIVATE KEY-----";

/// A certificate and a private key, in PEM.
#[derive(Clone)]
struct KeyPair {
    certificate: String,
    key: String,
}

impl From<IssuedCertificate> for KeyPair {
    fn from(issued: IssuedCertificate) -> Self {
        Self { key: issued.key_pem.expose().to_owned(), certificate: issued.certificate_pem }
    }
}

/// A CA, and the files of an agent that pins `rgw` and the old certificate.
struct Site {
    _dir: TempDir,
    paths: TlsPaths,
    ca: String,
    rgw: KeyPair,
    /// From the same CA, and with the same name.
    unpinned: KeyPair,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let root = KeyPair::from(create_ca(&"test".parse().unwrap(), 30, now).unwrap());
        let ca = CertificateAuthority::load(&root.certificate, &root.key).unwrap();
        let hosts = ["localhost".to_owned()];
        let own =
            KeyPair::from(ca.issue_node(&"agent".parse().unwrap(), None, &hosts, 7, now).unwrap());
        let issue = || KeyPair::from(ca.issue_client(&"rgw".parse().unwrap(), 7, now).unwrap());
        let rgw = issue();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            write_private(&path, text.as_bytes()).unwrap();
            path
        };
        let chain = format!("{}{}", rgw.certificate, root.certificate);
        let paths = TlsPaths {
            cert: write("kmip.pem", &own.certificate),
            key: write("kmip.key", &own.key),
            clients: vec![write("rgw.pem", &chain), write("old.pem", OLD_CERTIFICATE)],
        };
        Self { _dir: dir, paths, ca: root.certificate, rgw, unpinned: issue() }
    }

    /// Runs `test` with the address and the log of an agent.
    async fn serve(&self, engine: Engine, test: impl AsyncFnOnce(&str, &Log)) {
        let entrance =
            Entrance::open("127.0.0.1:0".parse().unwrap(), self.paths.clone()).await.unwrap();
        let address = entrance.endpoint();
        let log = Log::default();
        let record = |line: &str| log.0.lock().push(line.to_owned());
        let testing = async {
            tokio::time::timeout(Duration::from_secs(60), test(&address, &log)).await.unwrap();
        };
        serve(entrance, engine.into(), &record, testing).await;
    }

    async fn is_served(&self, address: &str, client: &KeyPair) -> bool {
        let Ok(mut stream) = self.connect(address, Some(client), &TLS13).await else {
            return false;
        };
        exchange(&mut stream, &single(QUERY, Vec::new())).await.is_ok()
    }

    async fn connect(
        &self,
        address: &str,
        client: Option<&KeyPair>,
        version: &'static SupportedProtocolVersion,
    ) -> io::Result<TlsStream<TcpStream>> {
        let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(parse(&self.ca)).unwrap();
        let provider = Arc::new(default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots);
        let config = match client {
            None => builder.with_no_client_auth(),
            Some(client) => {
                let key = PrivateKeyDer::from_pem_slice(client.key.as_bytes()).unwrap();
                let key = provider.key_provider.load_private_key(key).unwrap();
                let pair = CertifiedKey::new(vec![parse(&client.certificate)], key);
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
            }
        };
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }
}

#[derive(Default)]
struct Log(Mutex<Vec<String>>);

impl Log {
    async fn await_line(&self, text: &str) {
        while !self.has_line(text) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn has_line(&self, text: &str) -> bool {
        self.0.lock().iter().any(|line| line.contains(text))
    }
}

fn old_client() -> KeyPair {
    KeyPair { certificate: OLD_CERTIFICATE.to_owned(), key: OLD_KEY.to_owned() }
}

fn single(operation: u32, payload: Vec<Item>) -> Vec<u8> {
    request(0, Vec::new(), vec![batch_item(operation, payload)])
}

/// Sends `bytes`, and reads one response.
async fn exchange(stream: &mut TlsStream<TcpStream>, bytes: &[u8]) -> io::Result<Outcome> {
    stream.write_all(bytes).await?;
    stream.flush().await?;
    let header = stream.read_u64().await?;
    let mut response = header.to_be_bytes().to_vec();
    response.resize(8 + (header & 0xFFFF_FFFF) as usize, 0);
    stream.read_exact(&mut response[8..]).await?;
    Ok(outcomes(&Item::decode(&response).unwrap()).remove(0))
}

#[tokio::test]
async fn only_a_client_that_proves_a_pinned_key_gets_an_answer() {
    let site = Site::new();
    let Kmip { engine, cluster, .. } = Kmip::new();
    let create = single(CREATE, create_payload(Vec::new()));
    let impostor = KeyPair { key: site.unpinned.key.clone(), ..site.rgw.clone() };
    let test = async |address: &str, log: &Log| {
        for version in [&TLS12, &TLS13] {
            for client in [Some(&site.unpinned), Some(&impostor), None] {
                // In TLS 1.3, the client hears of the refusal only after its handshake.
                if let Ok(mut stream) = site.connect(address, client, version).await {
                    exchange(&mut stream, &create).await.unwrap_err();
                }
            }
            for client in [site.rgw.clone(), old_client()] {
                let mut stream = site.connect(address, Some(&client), version).await.unwrap();
                let id = exchange(&mut stream, &create).await.unwrap().unwrap().remove(1);
                assert!(exchange(&mut stream, &single(GET, vec![id])).await.unwrap().is_ok());
            }
        }
        log.await_line("its certificate is not pinned by --kmip-client").await;
    };
    site.serve(engine, test).await;
    assert_eq!(cluster.count_entries("CreateStoredKey"), 4);
}

#[tokio::test]
async fn the_pins_follow_their_files_even_on_an_open_connection_and_after_a_restart() {
    let site = Site::new();
    let certificate = fs::read(&site.paths.cert).unwrap();
    let query = single(QUERY, Vec::new());
    let test = async |address: &str, log: &Log| {
        let mut streams = Vec::new();
        for client in [site.rgw.clone(), old_client()] {
            let mut stream = site.connect(address, Some(&client), &TLS13).await.unwrap();
            assert!(exchange(&mut stream, &query).await.unwrap().is_ok());
            streams.push(stream);
        }
        fs::write(&site.paths.clients[0], &site.unpinned.certificate).unwrap();
        fs::remove_file(&site.paths.clients[1]).unwrap();
        fs::write(&site.paths.cert, "half a renewal").unwrap();
        log.await_line("refusing a client: cannot pin").await;
        log.await_line("keeping the previous certificate").await;
        while !site.is_served(address, &site.unpinned).await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for mut stream in streams {
            exchange(&mut stream, &query).await.unwrap_err();
        }
    };
    site.serve(Kmip::new().engine, test).await;

    let restarted = async |address: &str, log: &Log| {
        log.await_line("refusing a client: cannot pin").await;
        log.await_line("refusing all connections").await;
        assert!(!site.is_served(address, &site.unpinned).await);
        fs::write(&site.paths.cert, &certificate).unwrap();
        while !site.is_served(address, &site.unpinned).await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(!site.is_served(address, &site.rgw).await);
        assert!(!site.is_served(address, &old_client()).await);
    };
    site.serve(Kmip::new().engine, restarted).await;
}

#[tokio::test]
async fn bad_requests_and_idle_strangers_harm_no_other_request() {
    let site = Site::new();
    let query = single(QUERY, Vec::new());
    let test = async |address: &str, log: &Log| {
        let mut crowd = Vec::new();
        for _ in 0..=256 {
            crowd.push(TcpStream::connect(address).await.unwrap());
        }
        // The oldest is closed long before the timeout of its handshake, which the newest has not met.
        assert_eq!(crowd[0].read(&mut [0]).await.unwrap(), 0);
        assert_eq!(crowd[256].try_read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        let mut stream = site.connect(address, Some(&site.rgw), &TLS13).await.unwrap();
        let mut damaged = query.clone();
        damaged[11] = 0xFF;
        assert_eq!(exchange(&mut stream, &damaged).await.unwrap(), Err(INVALID_MESSAGE));
        // A request may arrive in pieces, and together with the start of the next one.
        let (start, end) = query.split_at(3);
        assert!(exchange(&mut stream, &[query.as_slice(), start].concat()).await.unwrap().is_ok());
        assert!(exchange(&mut stream, end).await.unwrap().is_ok());

        let oversized = [0x42, 0x00, 0x78, 0x01, 0xFF, 0xFF, 0xFF, 0xF8, 0, 0];
        assert_eq!(exchange(&mut stream, &oversized).await.unwrap(), Err(INVALID_MESSAGE));
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        log.await_line("rgw.pem at 127.0.0.1:").await;
    };
    site.serve(Kmip::new().engine, test).await;
}

#[tokio::test]
async fn a_file_that_pins_nothing_or_too_little_fails_the_check_and_admits_nobody() {
    let site = Site::new();
    let path: &Path = &site.paths.clients[0];
    let two_clients = format!("{}{}", site.rgw.certificate, site.unpinned.certificate);
    for (text, advice) in [(&two_clients, "a file of its own"), (&site.rgw.key, "a private key")] {
        fs::write(path, text).unwrap();
        let problems = site.paths.clone().check().await;
        let is_named = |line: &String| line.contains("rgw.pem") && line.contains(advice);
        assert!(problems.iter().any(is_named), "{problems:?}");
        let test = async |address: &str, log: &Log| {
            log.await_line(advice).await;
            assert!(!site.is_served(address, &site.rgw).await);
            assert!(site.is_served(address, &old_client()).await);
        };
        site.serve(Kmip::new().engine, test).await;
    }
}

#[tokio::test]
async fn a_directory_admits_and_revokes_clients_without_a_restart() {
    let mut site = Site::new();
    let dir = site.paths.cert.with_file_name("clients");
    fs::create_dir_all(dir.join("revoked")).unwrap();
    fs::write(dir.join("rgw.pem"), &site.rgw.certificate).unwrap();
    fs::write(dir.join("broken.pem"), "half a file").unwrap();
    site.paths.clients = vec![dir.clone()];
    let test = async |address: &str, log: &Log| {
        log.await_line("broken.pem").await;
        assert!(site.is_served(address, &site.rgw).await);
        assert!(!site.is_served(address, &site.unpinned).await);
        fs::write(dir.join("new.CRT"), &site.unpinned.certificate).unwrap();
        fs::copy(dir.join("rgw.pem"), dir.join("revoked/rgw.pem")).unwrap();
        fs::rename(dir.join("rgw.pem"), dir.join("rgw.pem.old")).unwrap();
        log.await_line("rgw.pem.old").await;
        assert!(!site.is_served(address, &site.rgw).await);
        assert!(site.is_served(address, &site.unpinned).await);
    };
    site.serve(Kmip::new().engine, test).await;
}

/// Imports one key from an agent, as the old client. Returns the number of imported keys.
async fn import_as_old_client(
    site: &Site,
    ca: &Path,
    through_openssl: bool,
) -> Result<usize, ImportError> {
    let old = Kmip::new();
    let new = Kmip::new();
    old.register(&[7; 32], Vec::new()).await;
    let cert = site.paths.cert.with_file_name("old.pem");
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("old.key");
    write_private(&key, OLD_KEY.as_bytes()).unwrap();
    let mut outcome = None;
    site.serve(
        Engine::new(old.cluster.clone(), old.parent.clone()),
        async |address: &str, _: &Log| {
            let source = if through_openssl {
                SourceServer::connect_through_openssl(address, ca, &cert, &key)
            } else {
                SourceServer::connect(address, ca, &cert, &key).await
            };
            outcome = Some(match source {
                Ok(source) => {
                    import(new.cluster.clone(), new.parent.clone(), source, Vec::new()).await
                }
                Err(error) => Err(error),
            });
        },
    )
    .await;
    outcome.unwrap().map(|report| report.imported)
}

#[tokio::test]
async fn an_import_reads_only_from_the_pinned_server_with_or_without_openssl() {
    let site = Site::new();
    // This file has the CA, but the server is dialled by an address that its certificate lacks.
    let other = &site.paths.clients[0];
    for through_openssl in [false, true] {
        if through_openssl && !has_programs(&["openssl"]) {
            return;
        }
        let imported = import_as_old_client(&site, &site.paths.cert, through_openssl).await;
        assert_eq!(imported.unwrap(), 1);
        let refusal = import_as_old_client(&site, other, through_openssl).await.unwrap_err();
        assert!(matches!(refusal, ImportError::Source(_)), "{refusal}");
        assert!(refusal.to_string().contains("--from-ca"), "{refusal}");
    }
}
