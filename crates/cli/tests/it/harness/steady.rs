//! A workload of sixteen clients that runs through a fault, and the checks afterwards.
//!
//! Every client repeats a cycle: create a key, use, disable, try to use, enable, use. Clients share
//! no keys, so a client's responses determine the final state of its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use conclave_client::Client;
use conclave_proto::v1;
use futures::{StreamExt, future, stream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::load::{self, Action, AuditLog, Operation, Outcome, Response, send};
use super::{Cluster, LONG, wait_for};

const CLIENTS: usize = 16;
/// The number of acknowledged operations that counts as progress.
const PROGRESS: usize = 64;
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
pub struct Load {
    runtime: Runtime,
    clients: Vec<JoinHandle<Vec<Operation>>>,
    progress: Arc<SharedState>,
}

#[derive(Default)]
struct SharedState {
    acknowledged: AtomicUsize,
    stop: AtomicBool,
}

impl Load {
    /// Starts the clients, spread over the nodes, and waits for progress.
    pub fn start(cluster: &Cluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let progress = Arc::new(SharedState::default());
        let entered = runtime.enter();
        let clients = (0..CLIENTS)
            .map(|number| {
                let client = load::client(cluster, number, TIMEOUTS[number % TIMEOUTS.len()]);
                runtime.spawn(run_client(client, number, Arc::clone(&progress)))
            })
            .collect();
        drop(entered);
        let load = Self { runtime, clients, progress };
        load.wait_for_more();
        load
    }

    /// Operations acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.progress.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for progress and returns the waiting time.
    pub fn wait_for_more(&self) -> Duration {
        let began = Instant::now();
        let goal = self.acknowledged() + PROGRESS;
        wait_for("more acknowledged operations", LONG, || {
            (self.acknowledged() >= goal).then_some(())
        });
        began.elapsed()
    }

    /// Ends the load.
    pub fn stop(self) -> History {
        self.progress.stop.store(true, Ordering::Relaxed);
        let ended = self.runtime.block_on(future::join_all(self.clients));
        let ops = ended.into_iter().flat_map(Result::unwrap).collect();
        History { runtime: self.runtime, ops }
    }

    /// Stops the workload and runs [`verify_history`].
    pub fn stop_and_verify(self, cluster: &Cluster) -> Vec<Operation> {
        self.stop().verify_history(cluster)
    }
}

/// The history of a stopped workload.
pub struct History {
    runtime: Runtime,
    ops: Vec<Operation>,
}

impl History {
    /// Runs [`verify_history`].
    pub fn verify_history(self, cluster: &Cluster) -> Vec<Operation> {
        self.runtime.block_on(verify_history(cluster, &self.ops));
        self.ops
    }
}

async fn run_client(client: Client, number: usize, progress: Arc<SharedState>) -> Vec<Operation> {
    let mut ops = Vec::new();
    let mut key: Option<String> = None;
    // The latest plaintext and ciphertext under `key`.
    let mut encrypted: Option<(Vec<u8>, Vec<u8>)> = None;
    let mut step = 0;
    while !progress.stop.load(Ordering::Relaxed) {
        let action = match (&key, &encrypted, step % 8) {
            (None, ..) | (_, _, 0) => Action::CreateKey,
            (Some(key), _, 3) => Action::DisableKey { key: key.clone() },
            (Some(key), _, 5) => Action::EnableKey { key: key.clone() },
            (Some(key), Some((_, ciphertext)), 2 | 6) => {
                Action::Decrypt { key: key.clone(), ciphertext: ciphertext.clone() }
            }
            (Some(key), ..) => {
                let plaintext = format!("client {number}, step {step}").into_bytes();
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
        let acknowledged = usize::from(op.acknowledged().is_some());
        progress.acknowledged.fetch_add(acknowledged, Ordering::Relaxed);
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
