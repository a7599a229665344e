//! A client for Conclave's AWS API: JSON over one persistent HTTP/1.1 connection.
//!
//! A node gets the client certificate, and the agent a signature. Like OpenBao's client, this client
//! builds its request once. So it also signs once, and the agent verifies each request.

use std::sync::Arc;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use conclave_aws::sigv4::Signer;
use conclave_crypto::Secret;
use http::request::Parts;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::target::{BoxError, Operation, PAYLOAD_BYTES, System, Target};

pub(crate) struct Client {
    target: Arc<Target>,
    /// The index of the current endpoint, modulo the number of endpoints.
    endpoint_index: usize,
    connection: Option<SendRequest<Full<Bytes>>>,
    headers: HeaderMap,
    body: Bytes,
    /// A member that the response must have.
    expected: &'static str,
}

/// Creates a key, and returns its id.
pub(crate) async fn create_key(target: &Arc<Target>) -> Result<String, BoxError> {
    let mut client = Client::new(Arc::clone(target), 0, Operation::Write, "")?;
    let response: Value = serde_json::from_slice(&client.call().await?)?;
    let key_id = response["KeyMetadata"]["KeyId"].as_str().ok_or("the response has no key id")?;
    Ok(key_id.to_owned())
}

impl Client {
    pub(crate) fn new(
        target: Arc<Target>,
        endpoint_index: usize,
        op: Operation,
        key_id: &str,
    ) -> Result<Self, BoxError> {
        let (operation, body, expected) = match op {
            Operation::Encrypt => {
                let plaintext = STANDARD.encode([b'x'; PAYLOAD_BYTES]);
                ("Encrypt", json!({ "KeyId": key_id, "Plaintext": plaintext }), "CiphertextBlob")
            }
            Operation::Write => ("CreateKey", json!({}), "KeyMetadata"),
        };
        let body = Bytes::from(body.to_string());
        let request = Request::post("/")
            .header("host", target.endpoint(endpoint_index))
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{operation}"))
            .body(())?;
        let (mut head, ()) = request.into_parts();
        if target.system == System::ConclaveAgent {
            sign(&mut head, &body, target.token())?;
        }
        Ok(Self { target, endpoint_index, connection: None, headers: head.headers, body, expected })
    }

    /// Returns the body of the response.
    pub(crate) async fn call(&mut self) -> Result<Bytes, BoxError> {
        let outcome = tokio::time::timeout(self.target.timeout(), self.attempt()).await;
        let outcome = outcome.map_err(BoxError::from).and_then(|outcome| outcome);
        if outcome.is_err() {
            // The next call connects to the next node.
            self.connection = None;
            self.endpoint_index += 1;
        }
        outcome
    }

    async fn attempt(&mut self) -> Result<Bytes, BoxError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect(&self.target, self.endpoint_index).await?),
        };
        connection.ready().await?;
        let mut request = Request::post("/").body(Full::new(self.body.clone()))?;
        *request.headers_mut() = self.headers.clone();
        let response = connection.send_request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        let expected = self.expected.as_bytes();
        if !status.is_success() || !body.windows(expected.len()).any(|window| window == expected) {
            return Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into());
        }
        Ok(body)
    }
}

fn sign(head: &mut Parts, body: &[u8], token: &str) -> Result<(), BoxError> {
    let parts: Vec<&str> = token.split(':').collect();
    let [access_key_id, secret, region] = parts[..] else {
        return Err("the agent needs --token ID:SECRET:REGION".into());
    };
    let secret = Secret::copy_from(secret.as_bytes());
    let signer = Signer { access_key_id, secret: &secret, region, service: "kms" };
    Ok(signer.sign(head, body, SystemTime::now())?)
}

async fn connect(target: &Target, index: usize) -> Result<SendRequest<Full<Bytes>>, BoxError> {
    if target.system == System::ConclaveAgent {
        let stream = target.connect_plain(index).await?;
        return start_http(stream).await;
    }
    let stream = target.connect(index).await?;
    start_http(stream).await
}

async fn start_http(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Full<Bytes>>, BoxError> {
    let (sender, driver) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(driver);
    Ok(sender)
}
