//! What nodes do with revoked, expired, forged and half-made certificates. The tests use plain gRPC
//! channels, which neither retry nor check a certificate before they send it.

mod absence;
mod refusals;
mod revocation;

use conclave_pki::{Identity, create_request};
use conclave_proto::peer::GetNodeInfoRequest;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::v1;
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::kms_client::KmsClient;
use serde_json::Value;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::harness::tls::{Ca, Certificate, channel, peer_channel};
use crate::harness::{Cluster, LONG, conclave, json, run, wait_for};

fn command(cluster: &Cluster, line: &str) -> Result<Value, String> {
    json(&mut cluster.command(line, &[]))
}

/// Enables an issuing CA that may certify nodes, but renews only clients.
fn enable_ca(cluster: &Cluster) {
    enable_ca_with(cluster, "--client-lifetime 1h");
}

fn enable_ca_with(cluster: &Cluster, lifetimes: &str) {
    let dir = cluster.dir.path().display();
    command(cluster, &format!("certificate ca request --out {dir}/ca.csr")).unwrap();
    let sign =
        format!("pki sign-ca --request {dir}/ca.csr --out {dir}/issuing.pem --nodes --days 1");
    run(conclave().args(sign.split(' ')).arg("--dir").arg(cluster.pki()));
    let enable = format!("certificate ca enable --in {dir}/issuing.pem {lifetimes}");
    json(&mut cluster.command(&enable, &[1, 2, 3])).unwrap();
}

fn identity(certificate: &Certificate) -> Identity {
    let der = CertificateDer::from_pem_slice(certificate.cert_pem.as_bytes()).unwrap();
    Identity::from_der(&der).unwrap()
}

fn node_certificate(cluster: &Cluster, id: &str) -> Certificate {
    Certificate::load(cluster.node(id).config.parent().unwrap(), "node")
}

/// A new connection to the API of the node `id`. Must be called inside a runtime.
fn connect(cluster: &Cluster, id: &str, certificate: &Certificate) -> Channel {
    channel(&cluster.node(id).api, certificate, &Ca::of(&cluster.pki()))
}

async fn status(channel: Channel) -> Result<(), Status> {
    ClusterClient::new(channel).status(v1::StatusRequest { local_only: true }).await.map(drop)
}

async fn renew(channel: Channel) -> Result<Certificate, Status> {
    let new = create_request().unwrap();
    let request =
        v1::RenewCertificateRequest { request_pem: new.request_pem, keeps_previous: false };
    let renewed = KmsClient::new(channel).renew_certificate(request).await?.into_inner();
    Ok(Certificate { cert_pem: renewed.chain_pem, key_pem: new.key_pem.expose().to_owned() })
}

/// The least that the peer port gives to a node certificate without a proof.
async fn node_info(cluster: &Cluster, id: &str, certificate: &Certificate) -> Result<(), Status> {
    let channel = peer_channel(&cluster.node(id).peer, certificate, &Ca::of(&cluster.pki()));
    MembersClient::new(channel).get_node_info(GetNodeInfoRequest {}).await.map(drop)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Status>, code: Code, reason: &str) {
    let status = result.map(drop).expect_err(reason);
    assert!(status.code() == code && status.message().contains(reason), "{reason}: {status:?}");
}

/// The refused audit entries of `action`.
fn refusals(cluster: &Cluster, action: &str) -> Vec<Value> {
    let found = command(cluster, &format!("audit list --limit 10000 --action {action}")).unwrap();
    let entries = found.as_array().or_else(|| found["entries"].as_array()).unwrap();
    entries.iter().filter(|entry| entry["outcome"] != "success").cloned().collect()
}

/// Waits for a refused audit entry of `action` that contains all `texts`.
fn wait_audited(cluster: &Cluster, action: &str, texts: &[&str]) {
    wait_for(&format!("an entry {action} with {texts:?}"), LONG, || {
        let entries = refusals(cluster, action).into_iter().map(|entry| entry.to_string());
        entries.into_iter().find(|entry| texts.iter().all(|text| entry.contains(text)))
    });
}
