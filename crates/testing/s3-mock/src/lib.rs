//! An S3 store on loopback with one bucket, for tests. A test sets the habits of real stores in
//! [`Bucket`]. The store checks no signature; `scripts/s3-backups` uses an independent store.

mod bucket;

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub use crate::bucket::{Bucket, Request, Response};

/// A running store. Dropping the value closes the port.
pub struct Store {
    address: SocketAddr,
    scheme: &'static str,
    bucket: Arc<Mutex<Bucket>>,
    has_ended: Arc<AtomicBool>,
}

impl Store {
    /// Starts a store without TLS.
    pub fn start() -> Self {
        Self::listen(None)
    }

    /// Starts a store with TLS.
    pub fn start_with_tls(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> Self {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|it| {
                it.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key)
            });
        Self::listen(Some(Arc::new(config.expect("the key fits the certificate"))))
    }

    fn listen(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let store = Self {
            address: listener.local_addr().expect("the socket is bound"),
            scheme: if tls.is_some() { "https" } else { "http" },
            bucket: Arc::default(),
            has_ended: Arc::default(),
        };
        let (bucket, has_ended) = (Arc::clone(&store.bucket), Arc::clone(&store.has_ended));
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                if has_ended.load(Ordering::SeqCst) {
                    return;
                }
                let (bucket, tls) = (Arc::clone(&bucket), tls.clone());
                thread::spawn(move || accept(socket, tls, &bucket));
            }
        });
        store
    }

    /// The URL of the store.
    pub fn endpoint(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// The variables that lead a client to this store, with dummy credentials.
    pub fn variables(&self) -> Vec<(String, String)> {
        let variables = [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_ACCESS_KEY_ID", "dummy"),
            ("AWS_SECRET_ACCESS_KEY", "dummy"),
            ("AWS_ALLOW_HTTP", if self.scheme == "http" { "true" } else { "false" }),
            ("AWS_ENDPOINT_URL_S3", &self.endpoint()),
            ("NO_PROXY", "127.0.0.1"),
        ];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    }

    /// The content and the habits. The store answers no request while the guard lives.
    pub fn bucket(&self) -> MutexGuard<'_, Bucket> {
        lock(&self.bucket)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

/// The parameters of a certificate as from `openssl req -x509`, which marks a server as a CA.
pub fn self_signed_parameters(host: &str) -> rcgen::CertificateParams {
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).expect("a valid host");
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    parameters
}

fn lock(bucket: &Mutex<Bucket>) -> MutexGuard<'_, Bucket> {
    bucket.lock()
}

fn accept(
    socket: TcpStream,
    tls: Option<Arc<ServerConfig>>,
    bucket: &Mutex<Bucket>,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let Some(tls) = tls else { return serve(socket, bucket) };
    serve(StreamOwned::new(ServerConnection::new(tls).map_err(io::Error::other)?, socket), bucket)
}

/// Answers requests until the client closes the connection.
fn serve(stream: impl Read + Write, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        if stream.fill_buf()?.first().is_some_and(|byte| !byte.is_ascii_uppercase()) {
            return stream.get_mut().write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
        let request = read_request(&mut stream)?;
        let (response, pause) = {
            let mut bucket = lock(bucket);
            (bucket.answer(&request), bucket.pause_per_byte)
        };
        if response.is_silent {
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        let Response { status, headers, body, .. } = response;
        let out = stream.get_mut();
        let head = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n{headers}\r\n", body.len());
        out.write_all(head.as_bytes())?;
        if request.method != "HEAD" {
            for chunk in body.chunks(if pause == Duration::ZERO { usize::MAX } else { 1 }) {
                thread::sleep(pause);
                out.write_all(chunk)?;
            }
        }
        out.flush()?;
    }
}

fn read_request(stream: &mut impl BufRead) -> io::Result<Request> {
    let mut lines = stream.by_ref().lines();
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let mut words = first.split(' ');
    let method = words.next().unwrap_or_default().to_owned();
    let target = words.next().unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut headers = BTreeMap::new();
    for line in lines {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else { break };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let length = headers.get("content-length").and_then(|length| length.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body)?;
    let decode = |text: &str| url::form_urlencoded::parse(text.as_bytes()).into_owned().collect();
    // A signed path has no `+`, `&` or `=`, and so decodes like the name of a query parameter.
    let key: BTreeMap<String, String> = decode(path.splitn(3, '/').nth(2).unwrap_or_default());
    let key = key.into_keys().next().unwrap_or_default();
    Ok(Request { method, key, query: decode(query), headers, body })
}
