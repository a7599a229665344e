//! Steady traffic from several clients with failover. No request may fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use conclave_client::{Client, ClientConfig, ClientError};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::v1::{DecryptRequest, EncryptRequest};
use futures::future::join_all;
use parking_lot::Mutex;

use super::workers::{Worker, Workers};
use super::{Cluster, LONG, wait_for};

/// The timeout of a request, including retries.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// The entries of [`add_large_entries`] that fill one audit segment.
pub const SEGMENT_ENTRIES: u64 = 2_050;
/// The number of round trips before a client reconnects, starting at the next endpoint.
const ROUNDS_PER_CLIENT: usize = 10;

fn tls(cluster: &Cluster) -> TlsMaterial {
    let file = |name: &str| cluster.env()[name].clone().into();
    let files = TlsFiles {
        ca: file("CONCLAVE_CA_CERT"),
        cert: file("CONCLAVE_CLIENT_CERT"),
        key: file("CONCLAVE_CLIENT_KEY"),
    };
    TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap()
}

fn client(tls: &TlsMaterial, endpoints: &[String], timeout: Duration) -> Client {
    let endpoints = endpoints.iter().map(|endpoint| endpoint.parse().unwrap()).collect();
    Client::new(ClientConfig { endpoints, domain: None, tls: tls.clone(), timeout }).unwrap()
}

/// Sends `times` Encrypt requests to the given nodes, `at_once` in parallel. Panics if a request
/// fails.
pub fn encrypt_often(cluster: &Cluster, key: &str, ids: &[&str], times: u64, at_once: usize) {
    send_often(cluster, ids, times, at_once, &encrypt_request(key));
}

/// Adds `count` entries of 8 KiB to the audit log, and so to the Raft log. Panics if a request
/// fails.
pub fn add_large_entries(cluster: &Cluster, key: &str, ids: &[&str], count: u64) {
    let context = [("filler".to_owned(), "x".repeat(8_000))];
    let request = EncryptRequest { encryption_context: context.into(), ..encrypt_request(key) };
    send_often(cluster, ids, count, 16, &request);
}

fn send_often(
    cluster: &Cluster,
    ids: &[&str],
    times: u64,
    at_once: usize,
    request: &EncryptRequest,
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let left = AtomicU64::new(times);
    let tls = tls(cluster);
    let one_more = || left.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
    runtime.block_on(async {
        let clients: Vec<Client> = ids
            .iter()
            .map(|id| client(&tls, &[format!("https://{}", cluster.node(id).api)], LONG))
            .collect();
        join_all((0..at_once).map(|worker| {
            let client = clients[worker % clients.len()].clone();
            async move {
                while one_more().is_ok() {
                    client.encrypt(request.clone()).await.unwrap();
                }
            }
        }))
        .await;
    });
}

fn encrypt_request(key: &str) -> EncryptRequest {
    EncryptRequest {
        key_id: key.to_owned(),
        plaintext: b"load".to_vec(),
        ..EncryptRequest::default()
    }
}

/// The statistics of a run.
#[derive(Debug, Default)]
pub struct TrafficStats {
    /// Requests that succeeded.
    pub done: u64,
    /// The highest latency of a request.
    pub slowest: Duration,
    pub failures: Vec<String>,
}

/// Clients that encrypt and decrypt until they are stopped.
pub struct Traffic {
    shared: Arc<Shared>,
    workers: Workers<()>,
}

struct Shared {
    key: String,
    tls: TlsMaterial,
    endpoints: Mutex<Vec<String>>,
    stats: Mutex<TrafficStats>,
}

impl Traffic {
    pub fn start(cluster: &Cluster, key: &str, ids: &[&str], clients: usize) -> Self {
        let shared = Arc::new(Shared {
            key: key.to_owned(),
            tls: tls(cluster),
            endpoints: Mutex::new(urls(cluster, ids)),
            stats: Mutex::default(),
        });
        let workers = Workers::start(clients, |worker| Arc::clone(&shared).run(worker));
        Self { shared, workers }
    }

    /// Adds nodes to the endpoints of the running clients.
    pub fn add_endpoints(&self, cluster: &Cluster, ids: &[&str]) {
        self.shared.endpoints.lock().extend(urls(cluster, ids));
    }

    /// The number of successful requests so far. Panics if a request has failed.
    pub fn done(&self) -> u64 {
        let stats = self.shared.stats.lock();
        assert!(stats.failures.is_empty(), "{:#?}", stats.failures);
        stats.done
    }

    /// Waits for `more` additional successful requests.
    pub fn wait_for_more(&self, more: u64) {
        let target = self.done() + more;
        wait_for("more requests to succeed", LONG, || (self.done() >= target).then_some(()));
    }

    pub fn stop(self) -> TrafficStats {
        self.workers.stop();
        std::mem::take(&mut *self.shared.stats.lock())
    }
}

fn urls(cluster: &Cluster, ids: &[&str]) -> Vec<String> {
    ids.iter().map(|id| format!("https://{}", cluster.node(id).api)).collect()
}

impl Shared {
    async fn run(self: Arc<Self>, worker: Worker) {
        let mut turn = worker.number;
        loop {
            let mut order = self.endpoints.lock().clone();
            let first = turn % order.len();
            order.rotate_left(first);
            turn += 1;
            let client = client(&self.tls, &order, REQUEST_LIMIT);
            for _ in 0..ROUNDS_PER_CLIENT {
                if worker.is_stopped() {
                    return;
                }
                self.round(&client).await;
            }
        }
    }

    /// Encrypts and decrypts, possibly at different nodes, and compares the plaintexts.
    async fn round(&self, client: &Client) {
        let encrypted = self.timed(client.encrypt(encrypt_request(&self.key))).await;
        let Some(encrypted) = encrypted else { return };
        let ciphertext = encrypted.value.ciphertext_blob;
        let request = DecryptRequest { ciphertext_blob: ciphertext, ..DecryptRequest::default() };
        let decrypted = self.timed(client.decrypt(request)).await;
        if decrypted.is_some_and(|decrypted| decrypted.value.plaintext != b"load") {
            self.stats.lock().failures.push("decrypted to something else".to_owned());
        }
    }

    async fn timed<T>(&self, call: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
        let began = Instant::now();
        let result = call.await;
        let took = began.elapsed();
        let mut stats = self.stats.lock();
        stats.slowest = stats.slowest.max(took);
        match result {
            Ok(value) => {
                stats.done += 1;
                Some(value)
            }
            Err(error) => {
                stats.failures.push(format!("after {took:?}: {error}"));
                None
            }
        }
    }
}
