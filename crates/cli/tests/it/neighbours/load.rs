//! The light load: a client for each node, which decrypts and disables a key of its own.

use std::time::{Duration, Instant, SystemTime};

use conclave_client::{Client, ClientConfig};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::{Exception, v1};
use tokio::runtime::Runtime;

use super::nodes::ALL;
use crate::harness::Cluster;
use crate::harness::workers::Workers;

const PLAINTEXT: &[u8] = b"kept";
const ROUND_PAUSE: Duration = Duration::from_secs(4);
/// Covers an election, but not a call that waits for a neighbour's deadline of 10 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);

/// The key of one node's client.
#[derive(Clone)]
pub struct LoadKey {
    node: &'static str,
    arn: String,
    ciphertext: Vec<u8>,
}

pub fn create_keys(cluster: &Cluster) -> [LoadKey; 3] {
    let create = async |node| {
        let client = Client::new(client_config(cluster, node)).unwrap();
        let created = client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
        let arn = created.value.key_metadata.unwrap().arn;
        let plaintext = PLAINTEXT.to_vec();
        let request = v1::EncryptRequest { key_id: arn.clone(), plaintext, ..Default::default() };
        let ciphertext = client.encrypt(request).await.unwrap().value.ciphertext_blob;
        LoadKey { node, arn, ciphertext }
    };
    let runtime = Runtime::new().unwrap();
    ALL.map(|node| runtime.block_on(create(node)))
}

/// Loads the `nodes`, for at least one round. Any failed call fails the load.
pub fn start(cluster: &Cluster, keys: &[LoadKey], nodes: &[&str]) -> Workers<()> {
    Workers::start(nodes.len(), |worker| {
        let key = keys.iter().find(|key| key.node == nodes[worker.number]).unwrap().clone();
        let config = client_config(cluster, key.node);
        async move {
            loop {
                // A new connection, because a node that only keeps its old ones does not serve.
                run_round(&Client::new(config.clone()).unwrap(), &key).await;
                worker.count(1);
                let next_round = Instant::now() + ROUND_PAUSE;
                while Instant::now() < next_round {
                    if worker.is_stopped() {
                        return;
                    }
                    tokio::time::sleep(ROUND_PAUSE / 20).await;
                }
            }
        }
    })
}

async fn run_round(client: &Client, LoadKey { node, arn, ciphertext }: &LoadKey) {
    let decrypt = v1::DecryptRequest { ciphertext_blob: ciphertext.clone(), ..Default::default() };
    let decrypted = client.decrypt(decrypt.clone()).await;
    let decrypted = decrypted.unwrap_or_else(|error| panic!("Decrypt at {node}: {error}"));
    assert_eq!(decrypted.value.plaintext, PLAINTEXT);

    let disabled = client.disable_key(v1::DisableKeyRequest { key_id: arn.clone() }).await;
    disabled.unwrap_or_else(|error| panic!("DisableKey at {node}: {error}"));
    let refusal = client.decrypt(decrypt).await.unwrap_err();
    assert_eq!(refusal.name(), Exception::Disabled.name(), "at {node}: {refusal}");

    let enabled = client.enable_key(v1::EnableKeyRequest { key_id: arn.clone() }).await;
    enabled.unwrap_or_else(|error| panic!("EnableKey at {node}: {error}"));
}

/// With a single endpoint, so that no failover hides a node that hangs.
fn client_config(cluster: &Cluster, id: &str) -> ClientConfig {
    let [ca, cert, key] = ["ca.pem", "dev.pem", "dev.key"].map(|name| cluster.pki().join(name));
    let files = TlsFiles { ca, cert, key };
    let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap();
    let endpoints = vec![cluster.node(id).api.parse().unwrap()];
    ClientConfig { endpoints, domain: None, tls, timeout: CALL_TIMEOUT }
}
