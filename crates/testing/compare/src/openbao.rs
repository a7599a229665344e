//! A client for OpenBao's transit engine: JSON over one persistent HTTP/1.1 connection.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;

use crate::target::{BoxError, Operation, PAYLOAD_BYTES, Target};

/// The encryption key that `scripts/compare` creates.
const KEY: &str = "compare";

pub(crate) struct Client {
    target: Arc<Target>,
    /// The index of the current endpoint, modulo the number of endpoints.
    endpoint_index: usize,
    connection: Option<SendRequest<Full<Bytes>>>,
    encrypt: Bytes,
}

impl Client {
    pub(crate) fn new(target: Arc<Target>, endpoint_index: usize) -> Self {
        let plaintext = STANDARD.encode([b'x'; PAYLOAD_BYTES]);
        let encrypt = serde_json::json!({ "plaintext": plaintext }).to_string().into();
        Self { target, endpoint_index, connection: None, encrypt }
    }

    pub(crate) async fn call(&mut self, op: Operation) -> Result<(), BoxError> {
        let outcome = tokio::time::timeout(self.target.timeout(), self.attempt(op)).await;
        let outcome = outcome.map_err(BoxError::from).and_then(|outcome| outcome);
        if outcome.is_err() {
            // The next call connects to the next node.
            self.connection = None;
            self.endpoint_index += 1;
        }
        outcome
    }

    async fn attempt(&mut self, op: Operation) -> Result<(), BoxError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let stream = self.target.connect(self.endpoint_index).await?;
                let (sender, driver) = handshake(TokioIo::new(stream)).await?;
                tokio::spawn(driver);
                none.insert(sender)
            }
        };
        connection.ready().await?;
        let (path, body) = match op {
            Operation::Encrypt => (format!("/v1/transit/encrypt/{KEY}"), self.encrypt.clone()),
            Operation::Write => (
                format!("/v1/transit/keys/{}", self.target.unique_name()),
                Bytes::from_static(b"{}"),
            ),
        };
        let request = http::Request::post(path)
            .header("host", "openbao")
            .header("x-vault-token", self.target.token())
            .header("content-type", "application/json")
            .body(Full::new(body))?;
        let response = connection.send_request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        if !status.is_success() {
            return Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into());
        }
        let prefix = b"vault:v1:";
        if op == Operation::Encrypt && !body.windows(prefix.len()).any(|window| window == prefix) {
            return Err("the response contains no ciphertext".into());
        }
        Ok(())
    }
}
