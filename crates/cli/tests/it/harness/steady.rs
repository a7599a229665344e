//! A workload of sixteen clients that runs through a fault, and the checks afterwards.
//!
//! Every client repeats a cycle: create a key, use, disable, try to use, enable, use. Clients share
//! no keys, so a client's responses determine the final state of its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_client::Client;
use conclave_proto::v1;
use futures::{StreamExt, stream};
use tokio::runtime::Runtime;

use super::load::{self, Action, AuditLog, Operation, Outcome, Response, send};
use super::workers::{Worker, Workers};
use super::{Cluster, LONG};

const CLIENTS: usize = 16;
/// The number of acknowledged operations that counts as progress.
const PROGRESS: u64 = 64;
/// The pause between operations. The load must allow a debug build to elect in time, yet keep
/// requests in flight during every fault.
const PACE: Duration = Duration::from_millis(40);
/// Most clients wait longer than a fault lasts. The short timeout produces unknown outcomes.
const TIMEOUTS: [Duration; 4] = [
    Duration::from_secs(30),
    Duration::from_secs(30),
    Duration::from_secs(30),
    Duration::from_millis(700),
];

/// The running workload.
pub struct Load(Workers<Vec<Operation>>);

impl Load {
    /// Starts the clients, spread over the nodes, and waits for progress.
    pub fn start(cluster: &Cluster) -> Self {
        let load = Self(Workers::start(CLIENTS, |worker| {
            let timeout = TIMEOUTS[worker.number % TIMEOUTS.len()];
            run_client(load::client(cluster, worker.number, timeout), worker)
        }));
        load.wait_for_more();
        load
    }

    /// Waits for progress and returns the waiting time.
    pub fn wait_for_more(&self) -> Duration {
        self.0.wait_for_more(PROGRESS)
    }

    /// Ends the load.
    pub fn stop(self) -> History {
        History { ops: self.0.stop().results.into_iter().flatten().collect() }
    }

    /// Stops the workload and runs [`verify_history`].
    pub fn stop_and_verify(self, cluster: &Cluster) -> Vec<Operation> {
        self.stop().verify_history(cluster)
    }
}

/// The history of a stopped workload.
pub struct History {
    ops: Vec<Operation>,
}

impl History {
    /// Runs [`verify_history`].
    pub fn verify_history(self, cluster: &Cluster) -> Vec<Operation> {
        Runtime::new().unwrap().block_on(verify_history(cluster, &self.ops));
        self.ops
    }
}

async fn run_client(client: Client, worker: Worker) -> Vec<Operation> {
    let mut ops = Vec::new();
    let mut key: Option<String> = None;
    // The latest plaintext and ciphertext under `key`.
    let mut encrypted: Option<(Vec<u8>, Vec<u8>)> = None;
    let mut step = 0;
    while !worker.is_stopped() {
        let action = match (&key, &encrypted, step % 8) {
            (None, ..) | (_, _, 0) => Action::CreateKey,
            (Some(key), _, 3) => Action::DisableKey { key: key.clone() },
            (Some(key), _, 5) => Action::EnableKey { key: key.clone() },
            (Some(key), Some((_, ciphertext)), 2 | 6) => {
                Action::Decrypt { key: key.clone(), ciphertext: ciphertext.clone() }
            }
            (Some(key), ..) => {
                let plaintext = format!("client {}, step {step}", worker.number).into_bytes();
                Action::Encrypt { key: key.clone(), plaintext }
            }
        };
        step += 1;
        let op = send(&client, action).await;
        match (&op.action, op.acknowledged()) {
            (Action::CreateKey, acknowledged) => {
                (key, encrypted) = (None, None);
                if let Some((_, Response::Key { arn, .. })) = acknowledged {
                    (key, step) = (Some(arn.clone()), 1);
                }
            }
            (Action::Encrypt { plaintext, .. }, Some((_, Response::Ciphertext(ciphertext)))) => {
                encrypted = Some((plaintext.clone(), ciphertext.clone()));
            }
            (_, Some((_, Response::Plaintext(decrypted)))) => {
                assert_eq!(Some(decrypted), encrypted.as_ref().map(|(plaintext, _)| plaintext));
            }
            _ => {}
        }
        worker.count(u64::from(op.acknowledged().is_some()));
        ops.push(op);
        tokio::time::sleep(PACE).await;
    }
    ops
}

/// Checks the cluster against the history:
///
/// - All nodes are open and have equal audit logs.
/// - Every acknowledged operation has exactly one audit entry at its revision.
/// - Every created key is on every node, in the last acknowledged state.
/// - Every acknowledged ciphertext decrypts on every node.
async fn verify_history(cluster: &Cluster, ops: &[Operation]) {
    print(ops);
    let acknowledged = ops.iter().filter(|op| op.acknowledged().is_some()).count();
    assert!(acknowledged * 5 >= ops.len() * 2, "most of the load went nowhere: it shows nothing");
    cluster.assert_consistent();
    let log = AuditLog::export(cluster);
    log.assert_matches(ops);
    load::assert_real_time(ops);
    let ends_enabled = log.replay();
    assert_last_changes_persist(ops, &ends_enabled);
    assert_keys_and_ciphertexts(cluster, ops, &ends_enabled).await;
    eprintln!("{} audit entries tell {acknowledged} acknowledged operations", log.len());
}

fn assert_last_changes_persist(ops: &[Operation], ends_enabled: &BTreeMap<String, bool>) {
    let mut last_states: BTreeMap<&str, (Instant, bool)> = BTreeMap::new();
    let mut outcome_unknown = BTreeSet::new();
    for op in ops.iter().filter(|op| op.action.is_mutation()) {
        match (&op.outcome, op.action.key()) {
            (Outcome::Acknowledged { response: Response::Key { arn, state }, .. }, _) => {
                let enabled = state == "Enabled";
                assert_eq!(enabled, op.action.name() != "DisableKey", "{op:?}");
                let last = last_states.entry(arn).or_insert((op.ended, enabled));
                if last.0 <= op.ended {
                    *last = (op.ended, enabled);
                }
            }
            (Outcome::Unknown, Some(key)) => {
                outcome_unknown.insert(key);
            }
            _ => {}
        }
    }
    assert!(!last_states.is_empty());
    for (key, (_, enabled)) in last_states {
        assert!(
            outcome_unknown.contains(key) || ends_enabled.get(key) == Some(&enabled),
            "{key} is lost"
        );
    }
}

async fn assert_keys_and_ciphertexts(
    cluster: &Cluster,
    ops: &[Operation],
    ends_enabled: &BTreeMap<String, bool>,
) {
    let client = load::client(cluster, 0, LONG);
    let nodes: Vec<Client> =
        client.endpoints().map(|endpoint| client.at(endpoint).unwrap()).collect();
    let created: BTreeSet<&str> = ops
        .iter()
        .filter_map(|op| match (&op.action, op.acknowledged()?.1) {
            (Action::CreateKey, Response::Key { arn, .. }) => Some(arn.as_str()),
            _ => None,
        })
        .collect();
    let lookups = nodes.iter().flat_map(|node| created.iter().map(move |key| (node, *key)));
    stream::iter(lookups)
        .for_each_concurrent(CLIENTS, |(node, key)| async move {
            let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
            let described = node.describe_key(request).await.unwrap().value.key_metadata.unwrap();
            assert_eq!(described.key_state == "Enabled", ends_enabled[key], "{key}");
        })
        .await;

    let disabled = created.iter().filter(|key| !ends_enabled[**key]);
    stream::iter(disabled)
        .for_each_concurrent(CLIENTS, |key| {
            let (client, key) = (&client, (*key).to_owned());
            async move { drop(client.enable_key(v1::EnableKeyRequest { key_id: key }).await.unwrap()) }
        })
        .await;

    let encrypted = ops.iter().filter_map(|op| match (&op.action, op.acknowledged()?.1) {
        (Action::Encrypt { key, plaintext }, Response::Ciphertext(ciphertext)) => {
            Some((key, plaintext, ciphertext))
        }
        _ => None,
    });
    let decryptions = encrypted.flat_map(|it| nodes.iter().map(move |node| (node, it)));
    stream::iter(decryptions)
        .for_each_concurrent(CLIENTS, |(node, (key, plaintext, ciphertext))| async move {
            let action = Action::Decrypt { key: key.clone(), ciphertext: ciphertext.clone() };
            let decrypted = send(node, action).await;
            let response = decrypted.acknowledged().unwrap_or_else(|| panic!("{decrypted:?}")).1;
            assert_eq!(*response, Response::Plaintext(plaintext.clone()));
        })
        .await;
}

fn print(ops: &[Operation]) {
    let mut counts: BTreeMap<(&str, String), usize> = BTreeMap::new();
    for op in ops {
        let outcome = match &op.outcome {
            Outcome::Acknowledged { .. } => "acknowledged".to_owned(),
            Outcome::Refused { name, .. } => format!("refused, {name}"),
            Outcome::NotApplied => "not done".to_owned(),
            Outcome::Unknown => "unknown".to_owned(),
        };
        *counts.entry((op.action.name(), outcome)).or_default() += 1;
    }
    for ((action, outcome), count) in counts {
        eprintln!("{action:>10} {outcome}: {count}");
    }
}
