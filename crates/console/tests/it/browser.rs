//! Sends requests to a console as its page does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use conclave_client::{Client, ClientConfig};
use conclave_console::{CertificateAccess, Console, Domain, DrillRunner, Provider};
use conclave_pki::{CertificateAuthority, IdentityKind, TlsMaterial, create_ca};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tokio::sync::watch;

const ORIGIN: &str = "http://127.0.0.1:7490";

#[derive(Clone)]
pub(crate) struct Browser {
    console: Arc<Console>,
    pub(crate) token: String,
    pub(crate) headers: BTreeMap<&'static str, String>,
}

impl Browser {
    pub(crate) fn new(origin: &str) -> Self {
        Self::of_domain(origin, domain())
    }

    fn of_domain(origin: &str, domain: Domain) -> Self {
        let (console, link) = Console::personal(origin.parse().unwrap(), vec![domain]);
        let host = origin.split_once("://").unwrap().1;
        Self {
            console: Arc::new(console),
            token: link.split_once("#token=").unwrap().1.to_owned(),
            headers: [("host", host.to_owned()), ("origin", origin.to_owned())].into(),
        }
    }

    pub(crate) fn of_team(provider: Provider) -> Self {
        let origin = "https://kms.example";
        let console = Console::team(origin.parse().unwrap(), domain(), provider);
        Self {
            console: Arc::new(console),
            token: String::new(),
            headers: [("host", "kms.example".to_owned()), ("origin", origin.to_owned())].into(),
        }
    }

    pub(crate) async fn signed_in() -> Self {
        Self::new(ORIGIN).sign_in().await
    }

    /// A session like those of a team console, without the steps at a provider.
    pub(crate) async fn without_certificate() -> Self {
        Self::of_domain(ORIGIN, Domain { certificate: None, ..domain() }).sign_in().await
    }

    async fn sign_in(self) -> Self {
        let response = self.open_link().await;
        let cookie = response.headers()["set-cookie"].to_str().unwrap().split(';').next();
        self.with("cookie", cookie).with("conclave-secret", response.body()["result"].as_str())
    }

    pub(crate) fn with(&self, header: &'static str, value: Option<&str>) -> Self {
        let mut changed = self.clone();
        changed.headers.remove(header);
        changed.headers.extend(value.map(|value| (header, value.to_owned())));
        changed
    }

    pub(crate) async fn open_link(&self) -> Response<Value> {
        self.post("/sign-in/link", json!({ "token": self.token })).await
    }

    pub(crate) async fn call_status(&self) -> u16 {
        self.post("/api/session", json!({})).await.status().as_u16()
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Response<Value> {
        let response = self.send("POST", path, body.to_string()).await;
        response.map(|bytes| serde_json::from_slice(&bytes).unwrap())
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: String) -> Response<Bytes> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in &self.headers {
            request = request.header(*name, value.as_bytes());
        }
        let request = request.body(Full::<Bytes>::from(body)).unwrap();
        let (head, body) = self.console.respond(request).await.into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    }
}

/// A domain that no test calls.
fn domain() -> Domain {
    let now = SystemTime::now();
    let ca = create_ca(&"test".parse().unwrap(), 30, now).unwrap();
    let authority = CertificateAuthority::load(&ca.certificate_pem, ca.key_pem.expose()).unwrap();
    let amy = authority.issue_client(&"amy".parse().unwrap(), 1, now).unwrap();
    let [ca, cert, key] =
        [&ca.certificate_pem, &amy.certificate_pem, amy.key_pem.expose()].map(str::as_bytes);
    let tls = TlsMaterial::from_pem(ca, cert, key, &[IdentityKind::Client], now).unwrap();
    let endpoints = vec!["https://127.0.0.1:1".parse().unwrap()];
    let config =
        ClientConfig { endpoints, domain: None, tls: tls.clone(), timeout: Duration::ZERO };
    let drills = Arc::new(DrillRunner::new("/nonexistent".into(), Vec::new(), ".".into()));
    Domain {
        name: "eu".to_owned(),
        client: Client::new(config).unwrap(),
        id: None,
        audit_key: Err("no audit key".to_owned()),
        certificate: Some(CertificateAccess { tls: watch::channel(Some(tls)).1, drills }),
    }
}
