//! Calls with a slow or a lost name server, and retries at a single node.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use conclave_client::{Client, ClientError, Endpoint};
use conclave_proto::v1::{SealRequest, SealResponse, StatusRequest, StatusResponse};
use conclave_transport::Resolver;
use parking_lot::Mutex;
use tonic::Code;

use crate::common::{Cluster, ScriptedResponse};

/// A client that reaches `node` under each of `hosts`. The lookup of `slow.test` ends when the sender
/// is dropped, and `lost.test` has no address.
fn client_by_name(
    cluster: &Cluster,
    node: &Endpoint,
    hosts: &[&str],
    timeout_ms: u64,
) -> (Client, Sender<()>) {
    let (release, released) = channel();
    let released = Mutex::new(released);
    let resolver = Resolver::new(move |host| {
        if host == "slow.test" {
            let _ = released.lock().recv();
        }
        match host {
            "lost.test" => Err(io::Error::other("no such name")),
            _ => Ok(vec![([127, 0, 0, 1], 0).into()]),
        }
    });
    let endpoints: Vec<Endpoint> =
        hosts.iter().map(|host| format!("{host}:{}", node.port()).parse().unwrap()).collect();
    let config = cluster.config(cluster, &Vec::from_iter(&endpoints), timeout_ms);
    (Client::with_resolver(config, &resolver).unwrap(), release)
}

fn sealed() -> ScriptedResponse {
    ScriptedResponse::of(&SealResponse::default())
}

#[tokio::test]
async fn a_procedure_passes_over_names_without_an_address() {
    let cluster = Cluster::new("c1");
    let (node, received) = cluster.node(|_| sealed()).await;
    let hosts = ["slow.test", "lost.test", "good.test"];
    let (client, _release) = client_by_name(&cluster, &node, &hosts, 30_000);
    assert_eq!(client.seal(SealRequest {}).await.unwrap().endpoint.host(), "good.test");
    assert_eq!(received.lock().len(), 1);
}

#[tokio::test]
async fn a_call_without_an_address_times_out_unsent_and_names_dns() {
    let cluster = Cluster::new("c1");
    let (node, _) = cluster.node(|_| sealed()).await;
    for (host, cause) in [
        ("slow.test", "the DNS lookup of slow.test has not been answered"),
        ("lost.test", "DNS gives no address for lost.test"),
    ] {
        let (client, _release) = client_by_name(&cluster, &node, &[host], 500);
        let error = client.at_first().seal(SealRequest {}).await.unwrap_err();
        assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains(cause) && text.contains("resolv.conf"), "{text}");
    }
}

#[tokio::test]
async fn the_limit_of_a_probe_begins_after_the_lookup() {
    let cluster = Cluster::new("c1");
    let (node, _) = cluster.node(|_| ScriptedResponse::of(&StatusResponse::default())).await;
    let (client, release) = client_by_name(&cluster, &node, &["slow.test"], 30_000);
    let limit = Duration::from_secs(1);
    let probe = client.at_first().with_probe_timeout(limit);
    let answer_late = async {
        tokio::time::sleep(limit + limit / 10).await;
        drop(release);
    };
    let (reply, ()) = tokio::join!(probe.status(StatusRequest::default()), answer_late);
    reply.unwrap();
}

#[tokio::test]
async fn a_single_node_is_asked_again_unless_it_may_have_acted() {
    let cluster = Cluster::new("c1");
    for (name, requests) in [("KMSInternalException", 2), ("OutcomeUnknownException", 1)] {
        let respond = move |number| match number {
            0 => ScriptedResponse::Error(Code::Unavailable, name, ""),
            _ => sealed(),
        };
        let (node, received) = cluster.node(respond).await;
        let client = cluster.client(&[&node], 30_000).at_first().with_retries(true);
        assert_eq!(client.seal(SealRequest {}).await.is_ok(), requests == 2, "{name}");
        assert_eq!(received.lock().len(), requests, "{name}");
    }
}
