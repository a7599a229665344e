//! A rolling restart under load. No client may need more than one retry or wait long.

use std::time::{Duration, Instant};

use crate::harness::load::{self, Action, Operation, Outcome, Response, send};
use crate::harness::workers::{Worker, Workers};
use crate::harness::{Cluster, count_from, is_soak_run, run};
use conclave_client::Client;

const CLIENTS: usize = 16;
/// The number of operations that counts as progress.
const PROGRESS: u64 = 64;
const PACE: Duration = Duration::from_millis(20);
/// The timeout of an attempt, longer than a node needs to report a failure.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The default for `CONCLAVE_ROUNDS`.
const ROUNDS: usize = 1;
/// The promised maximum time without a successful request.
const GAP_MAX: Duration = Duration::from_millis(300);

#[test]
#[ignore = "long: sustained load"]
fn a_rolling_restart_costs_nobody_more_than_one_retry() {
    let mut cluster = Cluster::start(3);
    let load = start_load(&cluster);
    let ids: Vec<String> = cluster.nodes.iter().map(|node| node.id.clone()).collect();
    let began = Instant::now();
    for _ in 0..count_from("CONCLAVE_ROUNDS", ROUNDS) {
        for id in &ids {
            load.wait_for_more(PROGRESS);
            eprintln!("stopping {id}; {} leads", cluster.leader());
            cluster.terminate(id);
            load.wait_for_more(PROGRESS);
            cluster.restart(id);
            cluster.unseal(id);
        }
    }
    load.wait_for_more(PROGRESS);
    verify_history(load, began);
}

#[test]
#[ignore = "long: sustained load"]
fn draining_the_leader_costs_nobody_more_than_one_retry() {
    let cluster = Cluster::start(3);
    let load = start_load(&cluster);
    let began = Instant::now();
    for _ in 0..count_from("CONCLAVE_ROUNDS", ROUNDS) * 3 {
        load.wait_for_more(PROGRESS);
        let leader = cluster.leader();
        run(cluster.cli().args(["node", "drain", &leader]));
        assert_ne!(cluster.leader(), leader);
        load.wait_for_more(PROGRESS);
        run(cluster.cli().args(["node", "undrain", &leader]));
    }
    load.wait_for_more(PROGRESS);
    verify_history(load, began);
}

/// The first attempt of an operation, and the retry if needed.
struct Attempts {
    first: Operation,
    retry: Option<Operation>,
}

impl Attempts {
    fn last(&self) -> &Operation {
        self.retry.as_ref().unwrap_or(&self.first)
    }
}

/// Every client has separate connections to all nodes. The first endpoint varies.
fn start_load(cluster: &Cluster) -> Workers<Vec<Attempts>> {
    Workers::start(CLIENTS, |worker| {
        run_client(load::client(cluster, worker.number, TIMEOUT), worker)
    })
}

/// Stops the load and checks the retries, and the gaps since `began`.
fn verify_history(load: Workers<Vec<Attempts>>, began: Instant) {
    let tried: Vec<Attempts> = load.stop().results.into_iter().flatten().collect();
    let failed: Vec<_> = tried
        .iter()
        .filter(|tried| tried.last().acknowledged().is_none())
        .map(|tried| (&tried.first, &tried.retry))
        .collect();
    assert!(failed.is_empty(), "one retry did not heal {}: {:#?}", failed.len(), failed[0]);
    let mut ends: Vec<Instant> =
        tried.iter().map(|tried| tried.last().ended).filter(|end| *end >= began).collect();
    ends.sort_unstable();
    let gap = ends.windows(2).map(|two| two[1] - two[0]).max().unwrap();
    let slowest = tried.iter().map(|tried| tried.last().ended - tried.first.began).max();
    let retried = tried.iter().filter(|tried| tried.retry.is_some()).count();
    eprintln!(
        "{} operations, {retried} retried once; longest time without a success {} ms; slowest {} ms",
        tried.len(),
        gap.as_millis(),
        slowest.unwrap().as_millis()
    );
    if is_soak_run() {
        assert!(gap <= GAP_MAX, "no success for {gap:?}");
    }
}

/// Creates a key, then encrypts and decrypts. Every attempt goes to a single node.
async fn run_client(client: Client, worker: Worker) -> Vec<Attempts> {
    let nodes: Vec<Client> =
        client.endpoints().map(|endpoint| client.at(endpoint).unwrap()).collect();
    let (mut at, mut tried) = (0, Vec::new());
    let mut key: Option<String> = None;
    let mut encrypted: Option<Vec<u8>> = None;
    while !worker.is_stopped() {
        let action = match (&key, encrypted.take()) {
            (None, _) => Action::CreateKey,
            (Some(key), None) => {
                Action::Encrypt { key: key.clone(), plaintext: b"rolling".to_vec() }
            }
            (Some(key), Some(ciphertext)) => Action::Decrypt { key: key.clone(), ciphertext },
        };
        let first = send(&nodes[at], action.clone()).await;
        let mut one = Attempts { first, retry: None };
        if !matches!(one.first.outcome, Outcome::Acknowledged { .. }) {
            at = (at + 1) % nodes.len();
            one.retry = Some(send(&nodes[at], action).await);
        }
        match one.last().acknowledged() {
            Some((_, Response::Key { arn, .. })) => key = Some(arn.clone()),
            Some((_, Response::Ciphertext(ciphertext))) => encrypted = Some(ciphertext.clone()),
            Some((_, Response::Plaintext(plaintext))) => assert_eq!(plaintext, b"rolling"),
            None => {}
        }
        worker.count(1);
        tried.push(one);
        tokio::time::sleep(PACE).await;
    }
    tried
}
