//! A listener whose callers sign their requests, and present no certificate.

use std::sync::Arc;

use axum::Router;
use axum::response::Response as HttpResponse;
use conclave_pki::ServerCertificate;
use conclave_transport::{App, QuotaGroup};
use tokio::sync::watch;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::server::ResolvesServerCertUsingSni;

use crate::node::Node;
use crate::rpc::api_listener::{must_leave, sign_domain_proof};

/// The application behind the listener. The protocol in `router` authenticates each request.
pub(crate) struct SignedApp {
    pub(crate) router: Router,
    pub(crate) node: Arc<Node>,
    /// `None`: the node's own certificate.
    pub(crate) certificate: Option<watch::Receiver<Option<ServerCertificate>>>,
}

impl App for SignedApp {
    type Proof = ();

    fn router(&self) -> Router {
        self.router.clone()
    }

    fn own_tls(&self) -> Option<Arc<ServerConfig>> {
        let active = self.certificate.as_ref()?.borrow();
        Some(active.as_ref().map_or_else(refusing_config, |it| Arc::clone(&it.config)))
    }

    fn quota_group(&self, name: &str) -> Option<QuotaGroup> {
        self.node.quota_holder(name).group
    }

    fn closes_after(&self, _: &str, response: &HttpResponse) -> bool {
        must_leave(&self.node, response)
    }

    /// Empty whenever the node cannot serve, so a stranger does not learn that the node is sealed.
    fn domain_proof(&self, exporter: &[u8; 32]) -> Vec<u8> {
        match self.node.require_quorum() {
            Ok(_) => sign_domain_proof(&self.node, exporter),
            Err(_) => Vec::new(),
        }
    }

    async fn wait_for_drain(&self) {
        self.node.gate.wait_for_end_of_grace().await;
    }
}

/// The TLS of a port that has no certificate yet. Every handshake fails.
fn refusing_config() -> Arc<ServerConfig> {
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for both versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    Arc::new(config)
}
