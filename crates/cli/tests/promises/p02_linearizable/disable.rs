//! P2 on real processes: once a disable is acknowledged, no node uses the key.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::harness::load::{self, Action, AuditLog, Operation, Response, send};
use crate::harness::{Cluster, count_from};
use conclave_client::Client;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

const NODES: usize = 3;
const USERS_PER_NODE: usize = 3;
/// The number of disable and enable cycles. The soak test uses 1,000.
const ROUNDS: (&str, usize) = ("CONCLAVE_DISABLE_ROUNDS", 30);
const TIMEOUT: Duration = Duration::from_secs(30);
const DISABLED: &str = "DisabledException";

#[test]
fn no_use_between_disable_and_enable() {
    let rounds = count_from(ROUNDS.0, ROUNDS.1);
    let cluster = Cluster::start(NODES);
    let runtime = Runtime::new().unwrap();
    let began = Instant::now();
    let (changes, uses) = runtime.block_on(run_workload(&cluster, rounds));
    let took = began.elapsed();

    let used = uses.iter().filter(|op| op.acknowledged().is_some()).count();
    let refused = uses.iter().filter(|op| op.is_refused_as(DISABLED)).count();
    let undecided = uses.iter().filter(|op| op.revision().is_none()).count();
    eprintln!(
        "{rounds} rounds in {took:.1?}: {used} uses, {refused} refusals, {undecided} undecided"
    );
    assert_eq!(used + refused + undecided, uses.len());
    assert!(used >= rounds * NODES && refused >= rounds * NODES);

    assert_revision_order(&changes, &uses);
    assert_windows(&changes, &uses, rounds);
    let ops: Vec<Operation> = changes.into_iter().chain(uses).collect();
    load::assert_real_time(&ops);
    let log = AuditLog::export(&cluster);
    log.assert_matches(&ops);
    log.replay();
}

/// Runs the workload. Returns the state changes in order, starting with the creation, and all uses.
async fn run_workload(cluster: &Cluster, rounds: usize) -> (Vec<Operation>, Vec<Operation>) {
    let controllers: Vec<Client> =
        (0..NODES).map(|node| load::client(cluster, node, TIMEOUT)).collect();
    let created = send(&controllers[0], Action::CreateKey).await;
    let Some((_, Response::Key { arn, .. })) = created.acknowledged() else {
        panic!("{created:?}")
    };
    let key = arn.clone();

    let (state, states) = watch::channel(ControllerState { changes: 1, changing: false });
    let (report, mut reports) = mpsc::unbounded_channel();
    let users: Vec<_> = (0..NODES * USERS_PER_NODE)
        .map(|number| {
            let user = User {
                client: load::client(cluster, number, TIMEOUT).at_first(),
                node: number % NODES,
                races: number >= NODES,
                key: key.clone(),
            };
            tokio::spawn(user.run(states.clone(), report.clone()))
        })
        .collect();

    let mut changes = vec![created];
    for round in 0..rounds {
        for action in
            [Action::DisableKey { key: key.clone() }, Action::EnableKey { key: key.clone() }]
        {
            all_nodes_used(&mut reports, changes.len()).await;
            state.send_modify(|state| state.changing = true);
            let change = send(&controllers[round % NODES], action).await;
            assert!(change.acknowledged().is_some(), "round {round}: {change:?}");
            changes.push(change);
            state.send_replace(ControllerState { changes: changes.len(), changing: false });
        }
    }
    all_nodes_used(&mut reports, changes.len()).await;
    drop(state);
    let uses = futures::future::join_all(users).await.into_iter().flat_map(Result::unwrap);
    (changes, uses.collect())
}

/// The progress of the controller.
#[derive(Clone, Copy)]
struct ControllerState {
    /// The number of acknowledged changes, including the creation.
    changes: usize,
    /// Whether the next change is in flight.
    changing: bool,
}

/// Waits until every node has decided a use that began after change number `changes`.
async fn all_nodes_used(reports: &mut mpsc::UnboundedReceiver<(usize, usize)>, changes: usize) {
    let mut nodes = BTreeSet::new();
    while nodes.len() < NODES {
        let report = timeout(TIMEOUT, reports.recv()).await.expect("every node decides uses");
        nodes.extend(report.filter(|(_, after)| *after == changes).map(|(node, _)| node));
    }
}

/// A client that encrypts at a single node.
struct User {
    client: Client,
    node: usize,
    /// Whether to encrypt concurrently with a change, instead of after the acknowledgement.
    races: bool,
    key: String,
}

impl User {
    async fn run(
        self,
        mut states: watch::Receiver<ControllerState>,
        report: mpsc::UnboundedSender<(usize, usize)>,
    ) -> Vec<Operation> {
        let mut ops = Vec::new();
        states.mark_changed();
        // The channel closes when the controller finishes.
        while let Ok(()) = states.changed().await {
            let ControllerState { changes, changing } = *states.borrow_and_update();
            if changing != self.races {
                continue;
            }
            loop {
                let plaintext = format!("use {} after {changes} changes", ops.len()).into_bytes();
                let action = Action::Encrypt { key: self.key.clone(), plaintext };
                ops.push(send(&self.client, action).await);
                // Heavy load can cause an election. Retry, because the controller waits for a
                // decided use.
                if self.races || ops.last().is_some_and(|op| op.revision().is_some()) {
                    break;
                }
            }
            if !self.races {
                // The receiver is gone after the last round.
                let _ = report.send((self.node, changes));
            }
        }
        ops
    }
}

/// In revision order, a use succeeds exactly if the preceding change left the key enabled.
fn assert_revision_order(changes: &[Operation], uses: &[Operation]) {
    for op in uses {
        let Some(revision) = op.revision() else { continue };
        let before = changes.partition_point(|change| change.revision().unwrap() < revision);
        let last = &changes[before - 1];
        let enabled = last.action.name() != "DisableKey";
        assert_eq!(op.acknowledged().is_some(), enabled, "{last:?}\ncomes before {op:?}");
    }
}

/// In real time, a use that lies entirely between two changes must reflect the first change.
fn assert_windows(changes: &[Operation], uses: &[Operation], rounds: usize) {
    let mut within = [0, 0];
    for op in uses.iter().filter(|op| op.revision().is_some()) {
        let before = changes.partition_point(|change| change.ended <= op.began);
        let Some(last) = before.checked_sub(1).map(|last| &changes[last]) else { continue };
        if changes.get(before).is_some_and(|next| next.began < op.ended) {
            continue;
        }
        let enabled = last.action.name() != "DisableKey";
        assert_eq!(op.acknowledged().is_some(), enabled, "{last:?}\nwas over before {op:?}");
        within[usize::from(enabled)] += 1;
    }
    let [disabled, enabled] = within;
    eprintln!("wholly between two changes: {enabled} while enabled, {disabled} while disabled");
    assert!(disabled >= rounds * NODES && enabled >= rounds * NODES);
}
