//! The interface between a listener and its application. A node has three applications: the API
//! for clients with a certificate, the optional SigV4 listener for clients with an access key, and
//! the peer service for other nodes.
//!
//! A certificate shows only that the sender has a TLS key, which an attacker can copy from a disk. A
//! *proof* shows that a node is *open*: the node holds the secret keys of its *domain* (Raft group)
//! in memory. The transport treats proofs as opaque. After the TLS handshake, a connection calls
//! `domain_proof` if the client asks for a proof, then `exchange_proofs` and `accepts`, and then
//! `respond` and `closes_after` for each request.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use conclave_pki::Identity;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::ServerConfig;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tower::ServiceExt;

use crate::connection::{QuotaGroup, RemoteAddress};

/// The application behind a listener.
pub trait App: Send + Sync + 'static {
    /// The peer's evidence beyond its certificate. After an exchange of proofs, every request has
    /// an `Arc<Self::Proof>` in its extensions.
    type Proof: Send + Sync + 'static;

    /// The routes. Called for each request, so the routes may change at run time.
    fn router(&self) -> axum::Router;

    /// Answers a request. An application can serve its busiest path here, without the router.
    fn respond(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Response, Infallible>> + Send {
        self.router().oneshot(request)
    }

    /// The TLS configuration for the next handshake, in place of the node's certificate.
    fn own_tls(&self) -> Option<Arc<ServerConfig>> {
        None
    }

    /// Whether the connection closes after this response to a request for `path`. Other running
    /// requests of the connection finish first.
    fn closes_after(&self, _path: &str, _response: &Response) -> bool {
        false
    }

    /// Completes when an open connection should close, even if idle. Running requests finish first.
    fn wait_for_drain(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Whether the peer's certificate fails to prove its name, for example after a revocation. Called
    /// after the handshake, and then once a second. A new refusal closes the connection gracefully.
    /// A later connection is served, so that the routes can give the reason, but does not count
    /// towards the quotas of the peer's name. If the refusal ends, the peer is asked to reconnect.
    fn is_refused(&self, _peer: &Identity) -> bool {
        false
    }

    /// The group of the client with this quota name. Called at the start of a connection, and then
    /// once a second.
    fn quota_group(&self, _name: &str) -> Option<QuotaGroup> {
        None
    }

    /// Reports a handshake that has failed because a certificate of a trusted CA has expired. The
    /// sender has not proved to have the certificate's key.
    fn on_expired_certificate(&self, _peer: Identity, _remote: RemoteAddress) {}

    /// The opaque proof for clients with the protocol [`conclave_pki::domain::ALPN`], bound to the
    /// connection by the TLS exporter.
    fn domain_proof(&self, _exporter: &[u8; 32]) -> Vec<u8> {
        Vec::new()
    }

    /// Exchanges proofs with the peer before the first HTTP byte. Returns the peer's proof, and a
    /// future whose completion closes the connection. By default, nothing is exchanged.
    fn exchange_proofs(
        &self,
        _stream: &mut TlsStream<TcpStream>,
        _peer: &Identity,
    ) -> impl Future<Output = io::Result<Option<(Self::Proof, WaitForCancellationFutureOwned)>>> + Send
    {
        async { Ok(None) }
    }

    /// Whether a proof is currently valid. When a node name has too many connections, the listener
    /// evicts only connections without a valid proof. A proven connection closes when its proof
    /// becomes invalid.
    fn accepts(&self, _proof: &Self::Proof) -> bool {
        false
    }
}
