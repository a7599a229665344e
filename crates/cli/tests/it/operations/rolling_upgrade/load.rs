//! The clients that keep working during an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use conclave_client::{Client, ClientError};
use conclave_proto::v1;
use parking_lot::Mutex;

use crate::harness::workers::{Worker, Workers};
use crate::harness::{Cluster, LONG, load, wait_for};

pub(super) const CLIENTS: usize = 6;
const PACE: Duration = Duration::from_millis(20);
/// Stays below the limit on rotations on demand.
const VERSIONS_MAX: u32 = 5;
/// The tag in every description from the next version.
const IS_NEXT: &str = "next:shown";

/// The additional fields of a key, by the names of their tags.
type Fields = BTreeMap<String, String>;

/// Clients that rewrite and use their keys without a pause. A failed request ends the test.
pub(super) struct Load {
    rewriters: Vec<Arc<Rewriter>>,
    workers: Workers<FieldsByKey>,
}

type FieldsByKey = BTreeMap<String, Fields>;

#[derive(Default)]
struct Rewriter {
    /// A new client for the next pass over the keys. That pass also creates and rotates keys.
    next_client: Mutex<Option<Client>>,
    /// The number of completed passes with a new client.
    passes: AtomicUsize,
    requests: AtomicUsize,
}

impl Load {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let rewriters: Vec<Arc<Rewriter>> = (0..CLIENTS).map(|_| Arc::default()).collect();
        let workers =
            Workers::start(CLIENTS, |worker| Arc::clone(&rewriters[worker.number]).run(worker));
        let load = Self { rewriters, workers };
        load.rewrite_every_key(cluster);
        load
    }

    /// Spreads the clients over all nodes again, and waits for a complete pass of each client. The
    /// first node of a client varies, so both versions rewrite each key.
    pub(super) fn rewrite_every_key(&self, cluster: &Cluster) {
        let _entered = self.workers.enter();
        let passes = self.rewriters[0].passes.load(Ordering::SeqCst);
        for (number, rewriter) in self.rewriters.iter().enumerate() {
            *rewriter.next_client.lock() = Some(load::client(cluster, number + passes, LONG));
        }
        for rewriter in &self.rewriters {
            wait_for("a pass over the keys", 3 * LONG, || {
                self.workers.assert_running();
                (rewriter.passes.load(Ordering::SeqCst) > passes).then_some(())
            });
        }
    }

    /// Returns the additional fields of all keys.
    pub(super) fn stop_and_verify(self) -> BTreeMap<String, Fields> {
        let keys = self.workers.stop().results.into_iter().flatten().collect();
        let requests: usize =
            self.rewriters.iter().map(|it| it.requests.load(Ordering::SeqCst)).sum();
        eprintln!("{requests} requests, none failed");
        keys
    }
}

impl Rewriter {
    async fn run(self: Arc<Self>, worker: Worker) -> BTreeMap<String, Fields> {
        let (mut client, mut keys) = (None, BTreeMap::<String, Fields>::new());
        while !worker.is_stopped() {
            let next = self.next_client.lock().take();
            let is_new = next.is_some();
            client = next.or(client);
            tokio::time::sleep(PACE).await;
            let Some(client) = &client else { continue };
            if is_new {
                let created = self.send(client.create_key(Default::default())).await;
                keys.insert(created.value.key_metadata.unwrap().key_id, Fields::new());
            }
            for (key, fields) in &mut keys {
                if self.check_fields(client, key, fields).await < VERSIONS_MAX && is_new {
                    let rotate = v1::RotateKeyOnDemandRequest { key_id: key.clone() };
                    self.send(client.rotate_key_on_demand(rotate)).await;
                    self.check_fields(client, key, fields).await;
                }
                self.rewrite_and_use(client, key).await;
            }
            self.passes.fetch_add(usize::from(is_new), Ordering::SeqCst);
        }
        keys
    }

    /// A node of the next version must show every field that any node has shown before. Returns the
    /// number of versions of the key.
    async fn check_fields(&self, client: &Client, key: &str, seen: &mut Fields) -> u32 {
        let describe = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        let metadata = self.send(client.describe_key(describe)).await.value.key_metadata.unwrap();
        let tags = metadata.tags.into_iter().map(|tag| (tag.tag_key, tag.tag_value));
        let shown: Fields = tags.filter(|(name, _)| name.starts_with("next:")).collect();
        if shown.contains_key(IS_NEXT) {
            for (name, value) in &*seen {
                assert_eq!(shown.get(name), Some(value), "key {key} has lost the field {name}");
            }
            *seen = shown;
        }
        metadata.versions
    }

    async fn rewrite_and_use(&self, client: &Client, key: &str) {
        let id = || key.to_owned();
        let text = self.requests.load(Ordering::SeqCst).to_string();
        let encrypt = v1::EncryptRequest {
            key_id: id(),
            plaintext: text.clone().into(),
            ..Default::default()
        };
        let ciphertext_blob = self.send(client.encrypt(encrypt)).await.value.ciphertext_blob;
        let tags = vec![v1::Tag { tag_key: "request".to_owned(), tag_value: text.clone() }];
        self.send(client.tag_resource(v1::TagResourceRequest { key_id: id(), tags })).await;
        self.send(client.disable_key(v1::DisableKeyRequest { key_id: id() })).await;
        self.send(client.enable_key(v1::EnableKeyRequest { key_id: id() })).await;
        let decrypt = v1::DecryptRequest { ciphertext_blob, ..Default::default() };
        assert_eq!(self.send(client.decrypt(decrypt)).await.value.plaintext, text.as_bytes());
    }

    async fn send<T>(&self, call: impl Future<Output = Result<T, ClientError>>) -> T {
        let reply = call.await.unwrap_or_else(|error| panic!("a request failed: {error}"));
        self.requests.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(PACE).await;
        reply
    }
}
