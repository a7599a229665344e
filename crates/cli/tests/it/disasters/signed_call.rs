//! Requests with an access key, at the listeners of `n3`.

use std::time::SystemTime;

use conclave_aws::sigv4::{Signer, XKS_SERVICE};
use conclave_crypto::Secret;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::row::require;
use super::site::{OWN, Site};
use crate::harness::Cluster;
use crate::harness::tls::{Ca, connect};

#[derive(Clone, Copy)]
pub enum Listener {
    SigV4,
    Xks,
}

impl Listener {
    pub(super) fn address(self, site: &Site) -> String {
        match self {
            Self::SigV4 => {
                let endpoints = &site.cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"];
                endpoints.rsplit("https://").next().unwrap().to_owned()
            }
            Self::Xks => site.read("xks-address"),
        }
    }

    /// Sends a request with `key`, the JSON output of `access-key create`.
    pub(super) fn call(self, site: &Site, key: &Value) -> Result<(), String> {
        self.call_at(&site.cluster, &self.address(site), OWN, key)
    }

    /// Like [`Self::call`], for any cluster. `region` is the name of its domain.
    pub fn call_at(
        self,
        cluster: &Cluster,
        address: &str,
        region: &str,
        key: &Value,
    ) -> Result<(), String> {
        let (request, service, body) = match self {
            Self::SigV4 => (
                http::Request::post("/").header("x-amz-target", "TrentService.GenerateRandom"),
                "kms",
                r#"{"NumberOfBytes":8}"#,
            ),
            Self::Xks => (
                http::Request::post("/kms/xks/v1/health"),
                XKS_SERVICE,
                r#"{"requestMetadata":{"kmsRequestId":"1","kmsOperation":"KmsHealthCheck"}}"#,
            ),
        };
        let response = SignedClient { cluster, address, region, service, key }.send(request, body);
        require(response.starts_with("HTTP/1.1 200"), response)
    }
}

/// The holder of an access key, at one listener.
#[derive(Clone, Copy)]
pub struct SignedClient<'a> {
    pub cluster: &'a Cluster,
    pub address: &'a str,
    pub region: &'a str,
    pub service: &'static str,
    /// The JSON output of `access-key create`.
    pub key: &'a Value,
}

impl SignedClient<'_> {
    /// Returns the whole response, with its head.
    pub fn send(self, request: http::request::Builder, body: &str) -> String {
        let Self { cluster, address, region, service, key } = self;
        let (mut head, ()) = request.header("host", address).body(()).unwrap().into_parts();
        let signer = Signer {
            access_key_id: key["access_key_id"].as_str().unwrap(),
            secret: &Secret::copy_from(key["secret_access_key"].as_str().unwrap().as_bytes()),
            region,
            service,
        };
        signer.sign(&mut head, body.as_bytes(), SystemTime::now()).unwrap();
        let mut text = format!("POST {} HTTP/1.1\r\nconnection: close\r\n", head.uri);
        for (name, value) in &head.headers {
            text += &format!("{name}: {}\r\n", value.to_str().unwrap());
        }
        text += &format!("content-length: {}\r\n\r\n{body}", body.len());

        let ca = Ca::of(&cluster.pki());
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mut stream = connect(address, None, &ca, text.as_bytes()).await.unwrap();
            stream.write_all(text.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        })
    }
}
