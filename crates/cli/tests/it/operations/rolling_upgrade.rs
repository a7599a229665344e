//! A rolling upgrade under load, a rolling downgrade, and a second upgrade, between two real builds.
//!
//! `scripts/build-next-version` makes the second build. That build has additional fields in keys and
//! in their versions, and shows the fields as tags with the prefix `next:`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_client::{Client, ClientError};
use conclave_proto::v1;
use conclave_store::FEATURE_LEVEL;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::upgrade::upgrade;
use crate::harness::{Cluster, LONG, load, run, wait_for};

const CLIENTS: usize = 6;
const PACE: Duration = Duration::from_millis(20);
/// Stays below the limit on rotations on demand.
const VERSIONS_MAX: u32 = 5;
/// The tag in every description from the next version.
const IS_NEXT: &str = "next:shown";
/// The field that the next version writes only at its own feature level.
const GATED: &str = "next:gated";

/// The additional fields of a key, by the names of their tags.
type Fields = BTreeMap<String, String>;

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn an_upgrade_and_a_downgrade_fail_no_request_and_lose_no_field() {
    let next = std::env::var("CONCLAVE_NEXT_BIN").expect("the output of build-next-version");
    let (next, next_level) = (Some(next.as_str()), (FEATURE_LEVEL + 1).to_string());
    let mut cluster = Cluster::start(3);
    let load = Load::start(&cluster);
    for binary in [next, None, next] {
        for id in ["n1", "n2", "n3"] {
            cluster.terminate(id);
            select_binary(&mut cluster, id, binary);
            cluster.restart(id);
            cluster.unseal(id);
            load.rewrite_every_key(&cluster);
            if id == "n2" {
                // Both versions take part in a dealing.
                run(cluster.cli().args(["--timeout", "120", "operator", "rotate-root"]));
            }
        }
        eprintln!("all nodes run {}", binary.unwrap_or("this build"));
    }
    let keys = load.stop_and_verify();
    for name in ["next:key", "next:version-1", "next:version-2"] {
        let count = keys.values().filter(|fields| fields.contains_key(name)).count();
        eprintln!("{count} of {} keys have kept the field {name}", keys.len());
        assert!(count >= CLIENTS, "too few keys had the field");
    }
    assert!(keys.values().all(|fields| !fields.contains_key(GATED)));
    cluster.assert_consistent();

    // A single older member keeps the level down.
    for (binary, is_allowed) in [(None, false), (next, true)] {
        cluster.terminate("n3");
        select_binary(&mut cluster, "n3", binary);
        cluster.restart("n3");
        cluster.unseal("n3");
        if is_allowed {
            wait_for("every member to report the level", LONG, || {
                let status = upgrade(&cluster, &["status"]).ok()?;
                (status["can_finalize"] == FEATURE_LEVEL + 1).then_some(())
            });
        } else {
            let refused = upgrade(&cluster, &["finalize", &next_level]).unwrap_err();
            assert!(refused.contains("n3 supports only level"), "{refused}");
        }
    }
    let load = Load::start(&cluster);
    upgrade(&cluster, &["finalize", &next_level]).unwrap();
    load.rewrite_every_key(&cluster);
    assert!(load.stop_and_verify().values().any(|fields| fields.contains_key(GATED)));
    assert_older_version_is_refused(&mut cluster, &next_level);
    select_binary(&mut cluster, "n3", next);
    cluster.restart("n3");
    cluster.unseal("n3");
    cluster.assert_consistent();
}

fn assert_older_version_is_refused(cluster: &mut Cluster, level: &str) {
    let refused = upgrade(cluster, &["finalize", "1"]).unwrap_err();
    assert!(refused.contains("never falls"), "{refused}");
    cluster.add_spare_node("n4");
    let refused = crate::harness::json(&mut cluster.add_command(&["n4"])).unwrap_err();
    assert!(refused.contains("n4 runs an older version"), "{refused}");
    cluster.kill("n4");
    cluster.nodes.pop();

    cluster.terminate("n3");
    select_binary(cluster, "n3", None);
    let from = cluster.log_of("n3").len();
    cluster.launch("n3", &[]);
    let log = cluster.wait_exited("n3", from);
    eprintln!("the older version says: {}", log.lines().last().unwrap_or_default());
    assert!(log.contains(&format!("needs feature level {level}")), "{log}");
}

/// Sets the binary for the next start of a node. `None` is this build.
fn select_binary(cluster: &mut Cluster, id: &str, binary: Option<&str>) {
    let env = &mut cluster.nodes.iter_mut().find(|node| node.id == id).unwrap().env;
    env.remove("CONCLAVE_BIN");
    env.extend(binary.map(|binary| ("CONCLAVE_BIN".to_owned(), binary.to_owned())));
}

/// Clients that rewrite and use their keys without a pause. A failed request ends the test.
struct Load {
    runtime: Runtime,
    workers: Vec<(Arc<Worker>, JoinHandle<FieldsByKey>)>,
}

type FieldsByKey = BTreeMap<String, Fields>;

#[derive(Default)]
struct Worker {
    /// A new client for the next pass over the keys. That pass also creates and rotates keys.
    next_client: Mutex<Option<Client>>,
    /// The number of completed passes with a new client.
    passes: AtomicUsize,
    requests: AtomicUsize,
    stop: AtomicBool,
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let workers = (0..CLIENTS).map(|_| Arc::<Worker>::default());
        let workers = workers.map(|it| (Arc::clone(&it), runtime.spawn(it.run()))).collect();
        let load = Self { runtime, workers };
        load.rewrite_every_key(cluster);
        load
    }

    /// Spreads the clients over all nodes again, and waits for a complete pass of each client. The
    /// first node of a client varies, so both versions rewrite each key.
    fn rewrite_every_key(&self, cluster: &Cluster) {
        let _entered = self.runtime.enter();
        let passes = self.workers[0].0.passes.load(Ordering::SeqCst);
        for (number, (worker, _)) in self.workers.iter().enumerate() {
            *worker.next_client.lock().unwrap() =
                Some(load::client(cluster, number + passes, LONG));
        }
        for (worker, task) in &self.workers {
            wait_for("a pass over the keys", 3 * LONG, || {
                assert!(!task.is_finished(), "a client has failed");
                (worker.passes.load(Ordering::SeqCst) > passes).then_some(())
            });
        }
    }

    /// Returns the additional fields of all keys.
    fn stop_and_verify(self) -> BTreeMap<String, Fields> {
        let (mut keys, mut requests) = (BTreeMap::new(), 0);
        for (worker, task) in self.workers {
            worker.stop.store(true, Ordering::SeqCst);
            keys.extend(self.runtime.block_on(task).unwrap());
            requests += worker.requests.load(Ordering::SeqCst);
        }
        eprintln!("{requests} requests, none failed");
        keys
    }
}

impl Worker {
    async fn run(self: Arc<Self>) -> BTreeMap<String, Fields> {
        let (mut client, mut keys) = (None, BTreeMap::<String, Fields>::new());
        while !self.stop.load(Ordering::SeqCst) {
            let next = self.next_client.lock().unwrap().take();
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
