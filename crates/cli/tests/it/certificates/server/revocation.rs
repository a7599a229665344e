//! P2 for certificates: after an acknowledged revocation, no node serves the certificate.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1;
use conclave_proto::v1::audit_client::AuditClient;
use conclave_proto::v1::kms_client::KmsClient;
use futures::future::{join_all, try_join_all};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{
    assert_refused, command, connect, enable_ca, identity, node_certificate, node_info, renew,
    status, wait_audited,
};
use crate::harness::tls::{Ca, Certificate, get};
use crate::harness::traffic::Traffic;
use crate::harness::{Cluster, LONG, count_from, load};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// A release has more rounds than a node has room for refused credentials.
const ROUNDS: (&str, usize) = ("CONCLAVE_CERTIFICATE_ROUNDS", 6);
const APP: &str = "spiffe://dev/client/app";

#[test]
#[ignore = "long: sustained load"]
fn no_request_succeeds_after_an_acknowledged_revocation() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    enable_ca(&cluster);
    command(&cluster, "principal create app --role key-user --role auditor").unwrap();
    let key = command(&cluster, "key create").unwrap()["key_id"].as_str().unwrap().to_owned();

    let traffic = Traffic::start(&cluster, &key, &NODES, 3);
    let (rounds, mut racing) = (count_from(ROUNDS.0, ROUNDS.1), 0);
    let mut revoked = Vec::new();
    for round in 0..rounds {
        let (certificate, calls) = runtime.block_on(revoke_under_load(&cluster, &key, round));
        revoked.push(certificate);
        racing += calls;
    }
    let other = traffic.stop();
    eprintln!("{rounds} rounds, {racing} calls during a revocation, {} other calls", other.done);
    assert!(
        racing >= rounds && other.done > 0 && other.failures.is_empty(),
        "{:?}",
        other.failures
    );

    runtime.block_on(streams_end(&cluster));
    // A node forgets a refusal after a minute, so slow rounds alone would not fill its table.
    runtime.block_on(async {
        for certificate in &revoked {
            assert_refused_everywhere(&cluster, certificate, "/healthz").await;
        }
    });
    revoke_a_node(&mut cluster, &runtime);
}

/// Gives the principal a new certificate, and revokes it while Encrypt and status run on open
/// connections to every node. In every second round, the callers use a renewed certificate. Returns
/// their certificate, and the number of calls that overlapped the revocation.
async fn revoke_under_load(cluster: &Cluster, key: &str, round: usize) -> (Certificate, usize) {
    let ca = Ca::of(&cluster.pki());
    let first = ca.issue(APP);
    let used = match round % 2 {
        0 => first.clone(),
        _ => renew(connect(cluster, NODES[round % 3], &first)).await.unwrap(),
    };
    // A new certificate works at once, also on a node that has not applied the issuance yet.
    let channels = NODES.map(|id| connect(cluster, id, &used));
    try_join_all(channels.clone().map(status)).await.unwrap();
    try_join_all(channels.clone().map(|channel| encrypt(channel, key))).await.unwrap();

    let acknowledged = Arc::new(OnceLock::new());
    let callers =
        channels.iter().flat_map(|it| [(it.clone(), None), (it.clone(), Some(key.to_owned()))]);
    let callers: Vec<_> = callers
        .map(|(channel, key)| {
            tokio::spawn(call_until_stopped(channel, key, Arc::clone(&acknowledged)))
        })
        .collect();
    let began = Instant::now();
    let revoked = revoke(cluster, round, &first).await;
    let ended = *acknowledged.get_or_init(Instant::now);
    assert_eq!(revoked.unconfirmed_nodes, [""; 0]);
    assert!(revoked.revoked_serials.iter().any(|serial| serial == identity(&used).serial()));

    for path in ["/metrics", "/healthz", "/readyz"] {
        assert_refused_everywhere(cluster, &used, path).await;
    }
    let calls = join_all(callers).await.into_iter().flat_map(Result::unwrap);
    (used, calls.filter(|(from, to)| *from < ended && began < *to).count())
}

async fn assert_refused_everywhere(cluster: &Cluster, certificate: &Certificate, path: &str) {
    let ca = Ca::of(&cluster.pki());
    for node in &cluster.nodes {
        let response = get(&node.api, Some(certificate), &ca, path).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 403") && response.contains("is revoked"));
    }
}

/// Calls Encrypt, or status without a `key`, until three calls that began after the acknowledgement
/// are refused. Returns the start and the end of each call.
async fn call_until_stopped(
    channel: Channel,
    key: Option<String>,
    acknowledged: Arc<OnceLock<Instant>>,
) -> Vec<(Instant, Instant)> {
    let (mut calls, mut refused) = (Vec::new(), 0);
    while refused < 3 {
        let (is_late, began) = (acknowledged.get().copied(), Instant::now());
        let result = match &key {
            Some(key) => encrypt(channel.clone(), key).await,
            None => status(channel.clone()).await,
        };
        calls.push((began, Instant::now()));
        let Some(acknowledged) = is_late else { continue };
        // The node also closes the connection, which may fail a call in another way.
        let error = result.expect_err("a success after the acknowledgement");
        let is_denied = error.code() == Code::PermissionDenied;
        refused += usize::from(is_denied && error.message().contains("is revoked"));
        assert!(acknowledged.elapsed() < LONG, "{error:?}");
    }
    calls
}

/// An idle stream and a busy stream.
async fn streams_end(cluster: &Cluster) {
    let certificate = Ca::of(&cluster.pki()).issue(APP);
    let channel = connect(cluster, "n2", &certificate);
    let mut health = tonic::client::Grpc::new(channel.clone());
    health.ready().await.unwrap();
    let path = "/grpc.health.v1.Health/Watch".parse().unwrap();
    let watch = health.server_streaming(tonic::Request::new(Bytes::new()), path, BytesCodec).await;
    let follow = v1::ExportAuditRequest { follow: true, ..Default::default() };
    let export = AuditClient::new(channel).export(follow).await;
    let (mut watch, mut export) = (watch.unwrap().into_inner(), export.unwrap().into_inner());
    watch.message().await.unwrap().unwrap();
    export.message().await.unwrap().unwrap();

    // So far, only the memory of n2 has the use of this certificate.
    revoke(cluster, 1, &certificate).await;
    assert_refused(
        timeout(LONG, watch.message()).await.unwrap(),
        Code::PermissionDenied,
        "is revoked",
    );
    let read_all = async { while export.message().await.is_ok_and(|item| item.is_some()) {} };
    timeout(LONG, read_all).await.unwrap();
}

/// A member keeps the certificate that it uses. A member that is gone may be stolen.
fn revoke_a_node(cluster: &mut Cluster, runtime: &Runtime) {
    let stolen = node_certificate(cluster, "n3");
    let serial = identity(&stolen).serial().to_owned();
    let line = format!("certificate revoke {serial} --node n3 --unseen");
    for id in ["n1", "n3"] {
        cluster.set_endpoints(&[id]);
        let error = command(cluster, &line).unwrap_err();
        assert!(
            error.contains("the member n3 now uses") && error.contains("node remove n3"),
            "{error}"
        );
    }
    wait_audited(cluster, "RevokeCertificate", &["node/n3", "now uses"]);
    runtime.block_on(node_info(cluster, "n1", &stolen)).unwrap();

    // A drain hands over the leadership.
    cluster.terminate("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    assert_eq!(command(cluster, &line).unwrap()["unconfirmed_nodes"], serde_json::json!(["n3"]));
    runtime.block_on(async {
        // Without a recovery, there is nothing to tell a revoked node.
        for id in ["n1", "n2"] {
            assert_refused(
                node_info(cluster, id, &stolen).await,
                Code::Unauthenticated,
                "is revoked",
            );
            let status = status(connect(cluster, id, &stolen)).await;
            assert_refused(status, Code::PermissionDenied, "is revoked");
        }
    });
    wait_audited(cluster, "RejectCertificate", &["node/n3", &serial]);

    assert_eq!(command(cluster, "certificate ca status").unwrap()["state"], "active");
    cluster.remove_compromised("n3");
    assert_eq!(command(cluster, "certificate ca status").unwrap()["state"], "retired");
}

async fn revoke(
    cluster: &Cluster,
    at: usize,
    certificate: &Certificate,
) -> v1::RevokeCertificateResponse {
    let (name, serial) = ("app".to_owned(), identity(certificate).serial().to_owned());
    let request = v1::RevokeCertificateRequest { name, serial, ..Default::default() };
    load::client(cluster, at, LONG).revoke_certificate(request).await.unwrap().value
}

async fn encrypt(channel: Channel, key: &str) -> Result<(), Status> {
    let request =
        v1::EncryptRequest { key_id: key.to_owned(), plaintext: vec![1], ..Default::default() };
    KmsClient::new(channel).encrypt(request).await.map(drop)
}
