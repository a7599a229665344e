//! A minimal client of the AWS API. Like the AWS SDKs, the client uses HTTP/1.1 with one request at
//! a time.

use std::io;
use std::sync::Arc;

use conclave_client::{Endpoint, TIMEOUT_DEFAULT};
use conclave_pki::{TlsMaterial, api_client_config};
use conclave_transport::{Resolver, TcpConnection};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::error::CliError;

/// Repeats a fixed request at one endpoint.
pub(super) struct AwsClient {
    tls: watch::Receiver<TlsMaterial>,
    connector: TlsConnector,
    endpoint: Endpoint,
    target: String,
    body: Bytes,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl AwsClient {
    pub(super) fn new(
        tls: watch::Receiver<TlsMaterial>,
        endpoint: Endpoint,
        operation: &str,
        body: Vec<u8>,
    ) -> Result<Self, CliError> {
        let connector = connector(&tls.borrow()).map_err(CliError::Usage)?;
        Ok(Self {
            tls,
            connector,
            endpoint,
            target: format!("TrentService.{operation}"),
            body: body.into(),
            connection: None,
        })
    }

    pub(super) fn set_body(&mut self, body: Vec<u8>) {
        self.body = body.into();
    }

    /// Sends the request once. Reconnects if the previous connection has failed, or has an old
    /// certificate.
    pub(super) async fn call(&mut self) -> Result<(), String> {
        if self.tls.has_changed().unwrap_or(false) {
            self.connector = connector(&self.tls.borrow_and_update())?;
            self.connection = None;
        }
        let mut sender = match self.connection.take() {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let host = format!("{}:{}", self.endpoint.host(), self.endpoint.port());
        let request = Request::post("/")
            .header(header::HOST, host)
            .header(header::CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", &self.target)
            .body(Full::new(self.body.clone()))
            .map_err(|error| error.to_string())?;
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(|error| error.to_string())?;
        self.connection = Some(sender);
        if status == StatusCode::OK {
            return Ok(());
        }
        Err(format!("{status}: {}", String::from_utf8_lossy(&body.to_bytes())))
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let host = self.endpoint.host();
        let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
        let start_tls = |tcp: TcpConnection| self.connector.connect(name.clone(), tcp.stream);
        let port = self.endpoint.port();
        let stream = Resolver::system().connect(host, port, TIMEOUT_DEFAULT, start_tls).await;
        let stream = stream.map_err(|error| io::Error::from(error).to_string())?;
        let opened = handshake(TokioIo::new(stream)).await;
        let (sender, connection) = opened.map_err(|error| error.to_string())?;
        // Connection errors also fail the request in flight, which reports them.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }
}

fn connector(tls: &TlsMaterial) -> Result<TlsConnector, String> {
    let mut config = Arc::unwrap_or_clone(api_client_config(tls).map_err(|it| it.to_string())?);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}
