//! The operations over the AWS KMS protocol: one node, one connection, no retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use conclave_pki::{TlsMaterial, api_client_config};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::object::{Object, decided, plaintext_number};
use crate::history::Outcome;
use crate::model::{Op, Output};

pub(super) struct AwsClient {
    tls: TlsMaterial,
    node: SocketAddr,
    timeout: Duration,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl AwsClient {
    pub(super) fn new(tls: TlsMaterial, node: SocketAddr, timeout: Duration) -> Self {
        Self { tls, node, timeout, connection: None }
    }

    /// Calls an operation. `None`: the operation needs gRPC or another certificate.
    pub(super) async fn call(
        &mut self,
        object: &Object,
        op: Op,
        payload: &[u8],
        request_id: &str,
    ) -> Option<Outcome> {
        let (action, body) = encode(object, op, payload)?;
        let (timeout, mut is_sent) = (self.timeout, false);
        let exchange = async {
            let mut connection = self.connect().await?;
            let request = Request::post("/")
                .header("host", self.node.to_string())
                .header("content-type", "application/x-amz-json-1.1")
                .header("x-amz-target", format!("TrentService.{action}"))
                .header("amz-sdk-invocation-id", request_id)
                .body(body.to_string().into())?;
            connection.ready().await?;
            is_sent = true;
            let (head, body) = connection.send_request(request).await?.into_parts();
            let body: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
            self.connection = Some(connection);
            anyhow::Ok((head, body))
        };
        let response = tokio::time::timeout(timeout, exchange).await;
        let (head, body) = match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(response) => response,
            Err(error) if is_sent => return Some(Outcome::Unknown(error.to_string())),
            Err(error) => return Some(Outcome::Fail(error.to_string())),
        };
        let revision = head.headers.get("conclave-revision");
        let revision = revision.and_then(|header| header.to_str().ok()?.parse().ok());
        Some(match head.status {
            status if status == StatusCode::OK || revision.is_some() => {
                decided(revision, decode(object, op, &body).unwrap_or(Output::Malformed))
            }
            StatusCode::GATEWAY_TIMEOUT => Outcome::Unknown(body.to_string()),
            _ => Outcome::Fail(body.to_string()),
        })
    }

    async fn connect(&mut self) -> Result<SendRequest<Full<Bytes>>> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let (sender, connection) = handshake(dial(&self.tls, self.node, "http/1.1").await?).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// Opens a connection with mutual TLS and the ALPN name `protocol`, as clients other than Conclave's own do.
pub(crate) async fn dial(
    tls: &TlsMaterial,
    node: SocketAddr,
    protocol: &str,
) -> Result<TokioIo<TlsStream<TcpStream>>> {
    let mut config = Arc::unwrap_or_clone(api_client_config(tls)?);
    config.alpn_protocols = vec![protocol.into()];
    let stream = TcpStream::connect(node).await?;
    stream.set_nodelay(true)?;
    Ok(TokioIo::new(TlsConnector::from(Arc::new(config)).connect(node.ip().into(), stream).await?))
}

fn encode(object: &Object, op: Op, payload: &[u8]) -> Option<(&'static str, Value)> {
    let Object { keys, alias, .. } = object;
    Some(match op {
        Op::Read { key } => ("DescribeKey", json!({ "KeyId": keys[key] })),
        Op::Write { key, value } => (
            "UpdateKeyDescription",
            json!({ "KeyId": keys[key], "Description": value.to_string() }),
        ),
        Op::SetEnabled { key, enabled: true } => ("EnableKey", json!({ "KeyId": keys[key] })),
        Op::SetEnabled { key, enabled: false } => ("DisableKey", json!({ "KeyId": keys[key] })),
        Op::SetDeletion { key, pending: true } => {
            ("ScheduleKeyDeletion", json!({ "KeyId": keys[key] }))
        }
        Op::SetDeletion { key, pending: false } => {
            ("CancelKeyDeletion", json!({ "KeyId": keys[key] }))
        }
        Op::MoveAlias { key } => {
            ("UpdateAlias", json!({ "AliasName": alias, "TargetKeyId": keys[key] }))
        }
        Op::List => ("ListAliases", json!({})),
        Op::Decrypt { .. } => {
            ("Decrypt", json!({ "CiphertextBlob": BASE64_STANDARD.encode(payload) }))
        }
        Op::Rotate { .. } | Op::Encrypt | Op::SetAccess { .. } | Op::SetConnected { .. } => {
            return None;
        }
    })
}

fn decode(object: &Object, op: Op, body: &Value) -> Option<Output> {
    if let Some(error) = body["__type"].as_str() {
        return Some(Output::Refused(error.to_owned()));
    }
    match op {
        Op::Read { .. } => Some(Output::Key {
            value: body["KeyMetadata"]["Description"].as_str()?.parse().ok()?,
            enabled: body["KeyMetadata"]["Enabled"].as_bool()?,
        }),
        Op::List => {
            let alias =
                body["Aliases"].as_array()?.iter().find(|it| it["AliasName"] == object.alias)?;
            object.target(alias["TargetKeyId"].as_str()?)
        }
        Op::Decrypt { .. } => {
            let plaintext = BASE64_STANDARD.decode(body["Plaintext"].as_str()?).ok()?;
            plaintext_number(&plaintext).map(Output::Plaintext)
        }
        _ => Some(Output::Done),
    }
}
