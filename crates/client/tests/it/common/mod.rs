//! A test cluster with real certificates and scripted nodes.

#[allow(dead_code, reason = "the tests of conclave-cli use the rest")]
mod scripted;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use conclave_client::{Client, ClientConfig, Endpoint};
use conclave_pki::{
    CertificateAuthority, IdentityKind, IssuedCertificate, TlsMaterial, api_server_config,
    create_ca,
};
use parking_lot::Mutex;
pub(crate) use scripted::{Call, ScriptedResponse};
use scripted::{ResponseFn, serve};
use tokio::net::TcpListener;

/// The retry headers of a request that reached a node.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) request_id: String,
    pub(crate) attempt_age_ms: Option<u64>,
}

pub(crate) struct Cluster {
    name: &'static str,
    ca: IssuedCertificate,
}

impl Cluster {
    pub(crate) fn new(name: &'static str) -> Self {
        let ca = create_ca(&name.parse().unwrap(), 30, SystemTime::now()).unwrap();
        Self { name, ca }
    }

    fn authority(&self) -> CertificateAuthority {
        CertificateAuthority::load(&self.ca.certificate_pem, self.ca.key_pem.expose()).unwrap()
    }

    fn material(&self, ca: &str, issued: &IssuedCertificate, kind: IdentityKind) -> TlsMaterial {
        TlsMaterial::from_pem(
            ca.as_bytes(),
            issued.certificate_pem.as_bytes(),
            issued.key_pem.expose().as_bytes(),
            &[kind],
            SystemTime::now(),
        )
        .unwrap()
    }

    /// Starts a scripted node. The closure receives the number of each request, counted from 0.
    pub(crate) async fn node(
        &self,
        respond: impl Fn(usize) -> ScriptedResponse + Send + Sync + 'static,
    ) -> (Endpoint, Arc<Mutex<Vec<ReceivedRequest>>>) {
        self.node_reading(move |number, _| respond(number)).await
    }

    /// Like [`Cluster::node`], for responses that depend on the request.
    pub(crate) async fn node_reading(
        &self,
        respond: impl Fn(usize, &Call) -> ScriptedResponse + Send + Sync + 'static,
    ) -> (Endpoint, Arc<Mutex<Vec<ReceivedRequest>>>) {
        let hosts = ["127.0.0.1", "good.test", "slow.test"].map(str::to_owned);
        let issued = self
            .authority()
            .issue_node(&"n1".parse().unwrap(), None, &hosts, 1, SystemTime::now())
            .unwrap();
        let material = self.material(&self.ca.certificate_pem, &issued, IdentityKind::Node);
        let tls = api_server_config(&material, &self.name.parse().unwrap()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let received = Arc::new(Mutex::new(Vec::<ReceivedRequest>::new()));
        let recorded = received.clone();
        let respond: ResponseFn = Arc::new(move |call: &Call| {
            let mut recorded = recorded.lock();
            recorded.push(ReceivedRequest {
                request_id: call.request_id.clone(),
                attempt_age_ms: call.attempt_age_ms,
            });
            respond(recorded.len() - 1, call)
        });
        tokio::spawn(serve(listener, tls, respond));
        (endpoint, received)
    }

    /// A client that tries `endpoints` for `timeout_ms`.
    pub(crate) fn client(&self, endpoints: &[&Endpoint], timeout_ms: u64) -> Client {
        self.client_trusting(self, endpoints, timeout_ms)
    }

    /// Like [`Cluster::client`], but the client also trusts the CA of `other`.
    pub(crate) fn client_trusting(
        &self,
        other: &Cluster,
        endpoints: &[&Endpoint],
        timeout_ms: u64,
    ) -> Client {
        Client::new(self.config(other, endpoints, timeout_ms)).unwrap()
    }

    /// The settings of [`Cluster::client_trusting`].
    pub(crate) fn config(
        &self,
        other: &Cluster,
        endpoints: &[&Endpoint],
        timeout_ms: u64,
    ) -> ClientConfig {
        let ca = format!("{}{}", self.ca.certificate_pem, other.ca.certificate_pem);
        let issued =
            self.authority().issue_client(&"ops".parse().unwrap(), 1, SystemTime::now()).unwrap();
        ClientConfig {
            domain: None,
            endpoints: endpoints.iter().map(|endpoint| (*endpoint).clone()).collect(),
            tls: self.material(&ca, &issued, IdentityKind::Client),
            timeout: Duration::from_millis(timeout_ms),
        }
    }
}
