//! Wrong clocks and paused processes, on a follower and on the leader.
//!
//! All certificates last ten years, so TLS still works for a node that is two years ahead. A single
//! wrong clock must have no effect.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::{self, process_state};
use crate::harness::load::{AuditLog, Operation};
use crate::harness::steady::Load;
use crate::harness::{Cluster, LONG, json, run, wait_for};
use serde_json::Value;

const NODES: usize = 3;
const TWO_YEARS: i64 = 2 * 365 * 86_400;
const TWO_HOURS: i64 = 2 * 3_600;
/// The maximum difference between cluster time and the clocks of the majority.
const SKEW_MAX: Duration = Duration::from_secs(5);
/// The duration of the load with a wrong clock, in seconds.
const WRONG_SECS: (&str, u64) = ("CONCLAVE_CLOCK_SECS", 2);
/// The duration of a process pause, in seconds. The soak test uses 30.
const PAUSE_SECS: (&str, u64) = ("CONCLAVE_PAUSE_SECS", 8);
/// A fault may force an election, and a busy machine may add a second election.
const ELECTIONS_MAX: u64 = 2;

#[test]
fn one_wrong_clock_moves_nothing() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let canaries = CanaryKeys::new(&cluster);
    let load = Load::start(&cluster);
    let wrong = Duration::from_secs(faults::count(WRONG_SECS.0, WRONG_SECS.1));
    for leads in [false, true] {
        for seconds in [TWO_YEARS, -TWO_HOURS] {
            let (id, other) = (pick(&cluster, leads), pick(&cluster, !leads));
            let (leader, term) = (cluster.leader(), cluster.term(&other).unwrap());
            clocks[node_index(&id)].shift(seconds).unwrap();
            cluster.wait_clock_offset(&id, seconds);
            let began = Instant::now();
            while began.elapsed() < wrong {
                load.wait_for_more();
                canaries.assert_unchanged(&cluster);
            }
            let terms = cluster.term(&other).unwrap() - term;
            let who = if leads { "leader" } else { "follower" };
            eprintln!("the clock of {who} {id} is {seconds:+} s off: {terms} elections");
            assert!(terms < ELECTIONS_MAX, "leadership flaps: {leader} led before");
            clocks[node_index(&id)].shift(0).unwrap();
            cluster.wait_clock_offset(&id, 0);
        }
    }

    // A node also starts with a wrong clock.
    let id = cluster.follower();
    cluster.kill(&id);
    clocks[node_index(&id)].shift(TWO_YEARS).unwrap();
    cluster.launch(&id, &clocks[node_index(&id)].env());
    cluster.unseal_all(&[&id]);
    cluster.wait_clock_offset(&id, TWO_YEARS);
    load.wait_for_more();
    canaries.assert_unchanged(&cluster);

    let began = canaries.began;
    let ops = load.stop_and_verify(&cluster);
    assert_cluster_time(&AuditLog::export(&cluster), &ops, began);
}

/// Approvals count only from the last addition or removal of a name. A fast clock must not move
/// that time into the future.
#[test]
fn one_fast_clock_does_not_keep_a_node_out() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    clocks[node_index("n1")].shift(TWO_HOURS).unwrap();
    cluster.wait_clock_offset("n1", TWO_HOURS);
    run(cluster.cli_at("n1").args(["--timeout", "60", "node", "remove", "n3"]));
    cluster.kill("n3");
    fs::remove_dir_all(&cluster.node("n3").data_dir).unwrap();
    cluster.restart("n3");
    cluster.set_endpoints(&["n2"]);
    wait_for("the node to be added again", LONG, || {
        cluster.add_command(&["n3"]).output().unwrap().status.success().then_some(())
    });
}

#[test]
fn a_paused_process_takes_nothing_back() {
    if !faults::ready() {
        return;
    }
    let cluster = Cluster::start(NODES);
    let canaries = CanaryKeys::new(&cluster);
    let load = Load::start(&cluster);
    let pause = Duration::from_secs(faults::count(PAUSE_SECS.0, PAUSE_SECS.1));
    for leads in [false, true] {
        let (id, other) = (pick(&cluster, leads), pick(&cluster, !leads));
        let term = cluster.term(&other).unwrap();
        let began = Instant::now();
        cluster.stop_process(&id);
        wait_for("the process to be stopped", LONG, || {
            (process_state(cluster.pid(&id)) == 'T').then_some(())
        });
        let took = load.wait_for_more();
        std::thread::sleep(pause.saturating_sub(began.elapsed()));
        assert_eq!(process_state(cluster.pid(&id)), 'T');
        cluster.continue_process(&id);
        load.wait_for_more();
        cluster.wait_state(&id, "open");
        load.wait_for_more();
        canaries.assert_unchanged(&cluster);
        let terms = cluster.term(&other).unwrap() - term;
        let who = if leads { "leader" } else { "follower" };
        eprintln!("{who} {id} paused {pause:?}: progress after {took:.1?}, {terms} elections");
        assert!(terms <= ELECTIONS_MAX, "leadership flaps");
    }
    let began = canaries.began;
    let ops = load.stop_and_verify(&cluster);
    assert_cluster_time(&AuditLog::export(&cluster), &ops, began);
}

/// The leader, or else a follower.
fn pick(cluster: &Cluster, leads: bool) -> String {
    if leads { cluster.leader() } else { cluster.follower() }
}

/// The index of a node: `n2` has index 1.
fn node_index(id: &str) -> usize {
    id[1..].parse::<usize>().unwrap() - 1
}

/// Two keys whose state a clock could change.
struct CanaryKeys {
    began: (Instant, SystemTime),
    disabled: String,
    pending: String,
    /// The first description of `pending`, including the deletion date.
    deletion: Value,
}

impl CanaryKeys {
    fn new(cluster: &Cluster) -> Self {
        let key = |args: &[&str]| {
            json(cluster.cli().args(["--output", "json", "key"]).args(args)).unwrap()
        };
        let new = || key(&["create"])["key_id"].as_str().unwrap().to_owned();
        let (disabled, pending) = (new(), new());
        key(&["disable", &disabled]);
        key(&["schedule-deletion", &pending, "--days", "7"]);
        let deletion = key(&["describe", &pending]);
        assert!(deletion["deletion_ms"].as_u64().unwrap() > 0, "{deletion}");
        let began = (Instant::now(), SystemTime::now());
        Self { began, disabled, pending, deletion }
    }

    /// Asserts at every node that the key states and the deletion date are unchanged.
    fn assert_unchanged(&self, cluster: &Cluster) {
        for id in cluster.names() {
            let describe = |key: &str| {
                let mut command = cluster.cli_at(&id);
                json(command.args(["--output", "json", "key", "describe", key])).unwrap()
            };
            let strip = |key: &Value| (key["state"].clone(), key["deletion_ms"].clone());
            assert_eq!(strip(&describe(&self.pending)), strip(&self.deletion));
            assert_eq!(describe(&self.disabled)["state"], "Disabled");
        }
    }
}

/// Asserts that the timestamp of every acknowledged operation lies between request and response,
/// within [`SKEW_MAX`]. The test process has the clock of the majority.
fn assert_cluster_time(log: &AuditLog, ops: &[Operation], began: (Instant, SystemTime)) {
    let wall_ms = |at: Instant| {
        let since = conclave_input::time::since_epoch(began.1);
        let now = if at > began.0 { since + (at - began.0) } else { since - (began.0 - at) };
        i64::try_from(now.as_millis()).unwrap()
    };
    let skew_ms = i64::try_from(SKEW_MAX.as_millis()).unwrap();
    let (mut least, mut most) = (i64::MAX, i64::MIN);
    for op in ops {
        let Some((revision, _)) = op.acknowledged() else { continue };
        let stamp = i64::try_from(log.stamp_ms(revision).unwrap()).unwrap();
        let (early, late) = (stamp - wall_ms(op.began), stamp - wall_ms(op.ended));
        assert!(
            early >= -skew_ms && late <= skew_ms,
            "stamped {stamp}, {early} {late} ms off: {op:?}"
        );
        (least, most) = (least.min(early), most.max(late));
    }
    eprintln!(
        "stamps: at least {least} ms after the request, at most {most} ms after its response"
    );
}
