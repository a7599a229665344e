//! Domain key rotation under load. No request may fail, and the background re-encryption must be
//! cheap and survive a leader change. At the end, the old key is gone and all ciphertexts still
//! decrypt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::harness::workers::{Worker, Workers};
use crate::harness::{Cluster, LONG, count_from, is_soak_run, json, load, wait_for};
use conclave_client::Client;
use conclave_proto::v1;
use futures::stream::{self, StreamExt};
use serde_json::Value;
use tokio::runtime::Runtime;

/// The default for `CONCLAVE_ROTATION_KEYS`.
const KEYS: usize = 1_200;
/// The default for `CONCLAVE_ROTATIONS`.
const ROTATIONS: usize = 1;
/// The number of concurrent requests.
const CLIENTS: usize = 16;
/// Every nth request creates a key. The rest encrypt and decrypt.
const CREATES_ONE_IN: u64 = 64;
/// The minimum fraction of the normal throughput during re-encryption.
const THROUGHPUT_RATIO_MIN: f64 = 0.7;
/// The length of a throughput sample.
const WINDOW: Duration = Duration::from_secs(1);
/// The number of samples before every rotation and after the last rotation.
const WINDOWS: usize = 6;
/// The timeout of a request, including retries.
const REQUEST_LIMIT: Duration = Duration::from_secs(25);
/// A generous timeout for re-encrypting all records.
const REENCRYPTION_TIMEOUT: Duration = Duration::from_secs(900);

/// A domain has at most 16 domain keys.
#[test]
#[ignore = "long: waits"]
fn a_rotation_that_finds_no_room_follows_the_retirement_of_older_keys() {
    let mut cluster = Cluster::start(1);
    cluster.add_spare_node("n2");
    (2..=16).for_each(|epoch| rotate(&cluster, epoch));
    assert!(cluster.add_command(&["n2"]).status().unwrap().success());
    wait_for("the next domain key", 3 * LONG, || {
        (cluster.status_at("n1")?["domain_key"] == 17).then_some(())
    });
}

#[test]
#[ignore = "long: sustained load"]
fn a_rotation_under_load_fails_no_request_and_ends_with_the_old_key_gone() {
    let cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    let _inside = runtime.enter();
    let count = count_from("CONCLAVE_ROTATION_KEYS", KEYS);
    let keys: Arc<[Key]> = runtime.block_on(create_keys(&cluster, count)).into();
    let load = start_load(&cluster, &keys);
    let mut rates = Rates::default();
    sample_rate(&load);
    let rotations = count_from("CONCLAVE_ROTATIONS", ROTATIONS) as u64;
    for epoch in 2..2 + rotations {
        (0..WINDOWS).for_each(|_| rates.quiet.push(sample_rate(&load)));
        let began = Instant::now();
        rotate(&cluster, epoch);
        // Count only samples that lie entirely within the re-encryption.
        let is_busy = || left(&runtime, &cluster, epoch) != Some(0);
        while is_busy() {
            let rate = sample_rate(&load);
            if is_busy() {
                rates.busy.push(rate);
            }
            assert!(began.elapsed() < REENCRYPTION_TIMEOUT, "{:?}", cluster.status());
        }
        eprintln!("domain key {epoch}: everything sealed again after {:?}", began.elapsed());
    }
    (0..WINDOWS).for_each(|_| rates.quiet.push(sample_rate(&load)));
    wait_retired(&cluster, 1 + rotations);
    let done = load.stop().done;
    eprintln!("{done} requests, none failed");
    rates.report();

    let sealed: u64 = audited(&cluster, "ReEncryptRecords").iter().map(count_of).sum();
    assert!(sealed >= rotations * count as u64, "{sealed} records sealed again");
    assert!(!audited(&cluster, "RetireDomainKey").is_empty());
    assert_eq!(audited(&cluster, "RotateDomainKey").len() as u64, rotations);
    runtime.block_on(assert_decrypts(&cluster, &keys));
    cluster.assert_consistent();
}

#[test]
#[ignore = "long: sustained load"]
fn a_leader_killed_in_the_middle_leaves_the_rest_to_the_next() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    let _inside = runtime.enter();
    let count = count_from("CONCLAVE_ROTATION_KEYS", KEYS).min(5_000);
    let keys: Arc<[Key]> = runtime.block_on(create_keys(&cluster, count)).into();
    let load = start_load(&cluster, &keys);
    rotate(&cluster, 2);
    let leader = cluster.leader();
    let all = wait_for("the records to be counted", LONG, || {
        left(&runtime, &cluster, 2).filter(|&left| left > 0)
    });
    let some = wait_for("some to be sealed again", LONG, || {
        left(&runtime, &cluster, 2).filter(|&left| left * 4 < all * 3)
    });
    cluster.kill(&leader);
    eprintln!("killed {leader} when {some} of {all} records were left");
    assert!(some > 0, "all were sealed before it could be killed: it shows nothing");
    cluster.restart(&leader);
    cluster.unseal(&leader);
    wait_retired(&cluster, 2);
    eprintln!("{} requests, none failed", load.stop().done);

    let entries = audited(&cluster, "ReEncryptRecords");
    let by: BTreeSet<&str> = entries.iter().map(|it| it["node"].as_str().unwrap()).collect();
    assert!(by.len() >= 2, "one node did it all: {by:?}");
    runtime.block_on(assert_decrypts(&cluster, &keys));
    cluster.assert_consistent();
}

#[test]
fn a_rotation_is_idempotent_and_only_for_operators() {
    let cluster = Cluster::start(1);
    let rotate = |id: &str| {
        let mut cli = cluster.cli();
        json(cli.args(["--output", "json", "--request-id", id, "operator", "rotate-domain-key"]))
    };
    let first = rotate("one").unwrap();
    let again = rotate("one").unwrap();
    assert_eq!((&first["domain_key"], &again["domain_key"]), (&2.into(), &2.into()));
    assert_eq!(first["revision"], again["revision"]);
    assert_eq!(rotate("two").unwrap()["domain_key"], 3);

    for role in ["key-user", "key-administrator", "auditor"] {
        let refused = cluster.cli_as(role).args(["operator", "rotate-domain-key"]).output();
        let stderr = String::from_utf8_lossy(&refused.unwrap().stderr).into_owned();
        assert!(stderr.contains("AccessDenied"), "{role}: {stderr}");
    }
    let status = cluster.status().unwrap();
    assert_eq!(status["domain_key"], 3);
    let created = audited(&cluster, "RotateDomainKey");
    let done = created.iter().filter(|it| it["outcome"] == "success").map(|it| &it["resources"][0]);
    assert_eq!(done.collect::<Vec<_>>(), ["domain-key/2", "domain-key/3"]);
}

/// A key, with a ciphertext from before the first rotation.
#[derive(Clone)]
struct Key {
    id: String,
    ciphertext: Vec<u8>,
}

async fn create_keys(cluster: &Cluster, count: usize) -> Vec<Key> {
    let began = Instant::now();
    let clients: Vec<Client> =
        (0..CLIENTS).map(|number| load::client(cluster, number, REQUEST_LIMIT)).collect();
    let one = |number: usize| {
        let client = clients[number % CLIENTS].clone();
        async move {
            let created = client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
            let id = created.value.key_metadata.unwrap().key_id;
            let ciphertext = encrypt(&client, &id).await.unwrap();
            Key { id, ciphertext }
        }
    };
    let keys = stream::iter(0..count).map(one).buffer_unordered(CLIENTS).collect().await;
    eprintln!("{count} keys made in {:?}", began.elapsed());
    keys
}

async fn encrypt(client: &Client, key: &str) -> Result<Vec<u8>, String> {
    let request =
        v1::EncryptRequest { key_id: key.to_owned(), plaintext: key.into(), ..Default::default() };
    client.encrypt(request).await.map(|it| it.value.ciphertext_blob).map_err(|it| it.to_string())
}

async fn decrypt(client: &Client, key: &Key) -> Result<(), String> {
    let request = v1::DecryptRequest {
        ciphertext_blob: key.ciphertext.clone(),
        ..v1::DecryptRequest::default()
    };
    match client.decrypt(request).await {
        Ok(reply) if reply.value.plaintext == key.id.as_bytes() => Ok(()),
        Ok(_) => Err(format!("{} decrypts to something else", key.id)),
        Err(error) => Err(error.to_string()),
    }
}

/// Decrypts the old ciphertext of every key, spreading the requests over the nodes.
async fn assert_decrypts(cluster: &Cluster, keys: &[Key]) {
    let clients: Vec<Client> = (0..CLIENTS)
        .map(|number| load::client(cluster, number, REQUEST_LIMIT))
        .map(|client| client.at_first())
        .collect();
    stream::iter(keys.iter().enumerate())
        .for_each_concurrent(CLIENTS, |(number, key)| {
            let client = &clients[number % CLIENTS];
            async move { decrypt(client, key).await.unwrap() }
        })
        .await;
}

fn start_load(cluster: &Cluster, keys: &Arc<[Key]>) -> Workers<()> {
    Workers::start(CLIENTS, |worker| {
        run_client(load::client(cluster, worker.number, REQUEST_LIMIT), Arc::clone(keys), worker)
    })
}

/// Encrypts, decrypts old ciphertexts, and occasionally creates a key. Panics if a request fails.
async fn run_client(client: Client, keys: Arc<[Key]>, worker: Worker) {
    let mut turn = worker.number as u64 * 7_919;
    while !worker.is_stopped() {
        turn += 1;
        // Scatter the requests, to hit keys both before and after their re-encryption.
        let at = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let key = &keys[at as usize % keys.len()];
        match turn % CREATES_ONE_IN {
            0 => drop(client.create_key(v1::CreateKeyRequest::default()).await.unwrap()),
            even if even % 2 == 0 => decrypt(&client, key).await.unwrap(),
            _ => drop(encrypt(&client, &key.id).await.unwrap()),
        }
        worker.count(1);
    }
}

/// Measures the requests per second during the next [`WINDOW`].
fn sample_rate(load: &Workers<()>) -> f64 {
    let began = Instant::now();
    let before = load.done();
    std::thread::sleep(WINDOW);
    (load.done() - before) as f64 / began.elapsed().as_secs_f64()
}

/// Samples of requests per second, from alternating phases without and with re-encryption.
#[derive(Default)]
struct Rates {
    quiet: Vec<f64>,
    busy: Vec<f64>,
}

impl Rates {
    fn report(&self) {
        let mean = |rates: &[f64]| rates.iter().sum::<f64>() / rates.len() as f64;
        let (quiet, busy) = (mean(&self.quiet), mean(&self.busy));
        let share = busy / quiet;
        let windows = (self.quiet.len(), self.busy.len());
        eprintln!(
            "{quiet:.0} requests/s over {} windows; while records are sealed again {busy:.0} over {}: {:.0} %",
            windows.0,
            windows.1,
            100.0 * share
        );
        if is_soak_run() {
            assert!(windows.1 >= WINDOWS, "too few windows to tell: take more keys");
            assert!(share >= THROUGHPUT_RATIO_MIN, "{share:.2} of the throughput is left");
        }
    }
}

fn rotate(cluster: &Cluster, epoch: u64) {
    let mut cli = cluster.cli();
    let rotated = json(cli.args(["--output", "json", "operator", "rotate-domain-key"])).unwrap();
    assert_eq!(rotated["domain_key"], epoch);
}

/// The leader's count of records left to re-encrypt under `epoch`. Uses the client library, because
/// starting a process would disturb the measurement.
fn left(runtime: &Runtime, cluster: &Cluster, epoch: u64) -> Option<u64> {
    let client = load::client(cluster, 0, REQUEST_LIMIT);
    let call = client.status(v1::StatusRequest { local_only: false });
    let status = runtime.block_on(call).unwrap().value;
    status.records_to_reencrypt.filter(|_| u64::from(status.domain_key) == epoch)
}

/// Waits until `epoch` is the only domain key, and no snapshot or log contains an older key.
fn wait_retired(cluster: &Cluster, epoch: u64) {
    wait_for("the old domain keys to be retired", REENCRYPTION_TIMEOUT, || {
        let status = cluster.status()?;
        assert_eq!(status["domain_key"], epoch);
        status["older_domain_keys"].as_array()?.is_empty().then_some(())
    });
    for node in &cluster.nodes {
        wait_for("the snapshot without the old domain keys", REENCRYPTION_TIMEOUT, || {
            let log = cluster.log_of(&node.id);
            log.contains("neither snapshot nor log").then_some(())
        });
    }
}

fn audited(cluster: &Cluster, action: &str) -> Vec<Value> {
    let mut list = cluster.cli_as("auditor");
    list.args(["--output", "json", "audit", "list", "--limit", "100000", "--action", action]);
    json(&mut list).unwrap()["entries"].as_array().unwrap().clone()
}

fn count_of(entry: &Value) -> u64 {
    let count = entry["parameters"].as_array().unwrap().iter().find(|it| it["name"] == "count");
    count.unwrap()["value"].as_str().unwrap().parse().unwrap()
}
