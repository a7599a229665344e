//! An OIDC issuer: its keys, and a web server for its key set that can fail.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_crypto::{SigningKey, SystemEntropy};
use conclave_input::time::unix_time;
use serde_json::json;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::harness::tls::{Certificate, stolen_server_config};

pub struct IssuerKey {
    /// A JWKS with only this key.
    pub key_set: String,
    /// For the subject `pod` and the audience `kms`, valid for an hour.
    pub token: String,
}

impl IssuerKey {
    pub fn generate(issuer_url: &str, kid: &str) -> Self {
        let key = SigningKey::generate(&mut SystemEntropy).unwrap();
        let x = BASE64.encode(key.verifying_key().as_bytes());
        let keys = json!({ "keys": [{ "kid": kid, "kty": "OKP", "crv": "Ed25519", "x": x }] });

        let expiry = unix_time().as_secs() + 3_600;
        let header = json!({ "alg": "EdDSA", "kid": kid });
        let claims = json!({ "iss": issuer_url, "sub": "pod", "aud": ["kms"], "exp": expiry });
        let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let token = format!("{message}.{}", BASE64.encode(key.sign(message.as_bytes())));
        Self { key_set: keys.to_string(), token }
    }
}

/// An HTTPS server on loopback, which runs until the test ends.
pub struct KeyServer {
    pub url: String,
    pub ca_pem: String,
}

impl KeyServer {
    /// `respond` gives the status and the body for each request, or `None` to leave it unanswered.
    pub fn start(respond: impl Fn() -> Option<(u16, String)> + Send + 'static) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let certificate =
            Certificate { cert_pem: made.cert.pem(), key_pem: made.signing_key.serialize_pem() };
        let tls = stolen_server_config(&certificate, &[]);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let tls = Arc::clone(&tls);
                let response = respond();
                thread::spawn(move || serve(socket, tls, response));
            }
        });
        Self { url, ca_pem: certificate.cert_pem }
    }
}

fn serve(
    socket: TcpStream,
    tls: Arc<ServerConfig>,
    response: Option<(u16, String)>,
) -> io::Result<()> {
    let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(tls).unwrap(), socket));
    while stream.read_line(&mut String::new())? > "\r\n".len() {}
    let Some((status, body)) = response else {
        return io::copy(&mut stream, &mut io::sink()).map(drop);
    };
    write!(stream.get_mut(), "HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
    stream.get_mut().flush()
}
