//! Wrong clocks and paused processes, on a follower and on the leader.
//!
//! All certificates last ten years, so TLS still works for a node that is two years ahead. A single
//! wrong clock must have no effect, and neither must a jump of all clocks.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use crate::disasters::signed_call::Listener;
use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::{self, process_state};
use crate::harness::keys::key;
use crate::harness::load::{AuditLog, Operation};
use crate::harness::observer::{Observer, doctor, problems};
use crate::harness::steady::Load;
use crate::harness::{Cluster, LONG, json, run, wait_for};
use conclave_faults::Clock;
use conclave_input::time::{DAY_MS, now_ms};
use serde_json::Value;

const NODES: usize = 3;
const DAY: i64 = 86_400;
const TWO_YEARS: i64 = 2 * 365 * DAY;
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
#[ignore = "long: a further fault"]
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

#[test]
#[ignore = "long: processor time"]
fn a_jump_of_all_clocks_destroys_nothing_and_stops_nothing() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with(NODES, &["--sigv4"]);
    schedule_backups(&cluster);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let canaries = CanaryKeys::new(&cluster);
    let access_key = json(&mut cluster.command("access-key create", &[])).unwrap();
    let address = cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"].rsplit("https://").next().unwrap();
    let domain = cluster.status().unwrap()["domain"].as_str().unwrap().to_owned();
    let assert_service = |role: &str| {
        // Together, they take longer than the scheduler needs to believe the clocks.
        wait_for_backups(&cluster, 5);
        canaries.assert_unchanged(&cluster);
        Listener::SigV4.call_at(&cluster, address, &domain, &access_key).unwrap();
        let request = format!("access request {role} --for 1h --reason test");
        run(cluster.cli_as("key-user").args(cluster.command(&request, &[1, 2, 3]).get_args()));
    };

    shift_all(&clocks, 8 * DAY);
    let (_, report) = wait_for_clock_problems(&cluster, &["n1", "n2", "n3"]);
    assert!(report.to_string().contains("a rolling restart accepts the clocks"), "{report}");
    let node = cluster.own_status("n1").unwrap();
    assert!(node["clock_ms"].as_u64().unwrap() > now_ms() + 7 * DAY_MS, "{node}");
    assert!(node["clock_held_ms"].as_u64().unwrap() > 7 * DAY_MS, "{node}");
    assert_service("auditor");
    assert!(count_backups(&cluster, &cluster.dir.path().join("n1/backups")) >= 4);

    shift_all(&clocks, 0);
    wait_for_clock_problems(&cluster, &[]);
    assert_service("key-administrator");
    let log = cluster.log_of("n1");
    assert!(log.contains("clock has jumped ahead") && log.contains("no longer holds its clock"));
}

/// To the nodes, a pause that their hypervisor hides looks like a jump.
#[test]
#[ignore = "long: a further fault"]
fn a_rolling_restart_of_a_majority_accepts_the_clocks() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let canaries = CanaryKeys::new(&cluster);
    cluster.extend_env(clocks[0].env());
    shift_all(&clocks, 8 * DAY);
    wait_for_clock_problems(&cluster, &["n1", "n2", "n3"]);

    cluster.accept_clocks(&["n1"]);
    wait_for_clock_problems(&cluster, &["n2", "n3"]);
    canaries.assert_unchanged(&cluster);

    cluster.accept_clocks(&["n2"]);
    wait_for_clock_problems(&cluster, &[]);
    canaries.wait_for_destruction(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_cluster_that_was_off_for_30_days_starts_normally() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let canaries = CanaryKeys::new(&cluster);
    let ids = ["n1", "n2", "n3"];
    ids.iter().for_each(|id| cluster.terminate(id));
    shift_all(&clocks, 30 * DAY);
    cluster.extend_env(clocks[0].env());
    ids.iter().for_each(|id| cluster.restart(id));
    let warning = submit_share(&cluster, "operator unseal", 1);
    assert!(!warning.contains("clock"), "{warning}");
    cluster.unseal_all(&ids);

    wait_for_clock_problems(&cluster, &[]);
    canaries.wait_for_destruction(&cluster);
    cluster.assert_consistent();
}

#[test]
#[ignore = "long: a further fault"]
fn opening_under_a_wrong_clock_warns_and_the_standstill_fails_doctor_and_keeps_backups() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let backups = cluster.dir.path().join("backups");
    let back_up =
        |cluster: &Cluster| json(cluster.command("backup create --keep 1 --to", &[]).arg(&backups));
    back_up(&cluster).unwrap();

    cluster.terminate("n1");
    shift_all(&clocks, 8 * DAY);
    cluster.restart("n1");
    for (line, share) in [("operator unseal", 1), ("--output json operator unseal --all", 2)] {
        let warning = submit_share(&cluster, line, share);
        assert_eq!(warning.starts_with(r#"{"warnings":["#), line.contains("json"), "{warning}");
        assert!(warning.contains("s ahead of this machine's clock"), "{line}: {warning}");
    }
    cluster.unseal_all(&["n1"]);

    // Neither the correction nor a restart brings the cluster time back.
    shift_all(&clocks, 0);
    cluster.accept_clocks(&["n1"]);
    (1..=5).for_each(|share| drop(run(&mut cluster.command("operator prove", &[share]))));
    let (code, report) = wait_for_clock_problems(&cluster, &[""]);
    let problems = report["problems"].as_array().unwrap().iter();
    let mut failures = problems.filter(|it| it["severity"] == "failure");
    assert!(code == 1 && failures.all(|it| it["code"] == "clock-wrong"), "{report}");
    let mut observer = Observer::new(&cluster);
    observer.add("", "ClusterTimeAhead").check_alerts(&cluster, ".*(Clock|ClusterTime).*").unwrap();

    let refusal = back_up(&cluster).unwrap_err();
    assert!(refusal.contains("no old backup was deleted"), "{refusal}");
    assert_eq!(count_backups(&cluster, &backups), 2);
}

#[test]
#[ignore = "long: a further fault"]
fn no_deletion_is_dated_by_one_slow_clock_while_a_voter_is_down() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let id = key(&cluster, &["create"]).unwrap()["key_id"].as_str().unwrap().to_owned();
    ["n1", "n2", "n3"].iter().for_each(|id| cluster.terminate(id));
    for index in [0, 2] {
        clocks[index].shift(8 * DAY).unwrap();
    }
    ["n1", "n2"].iter().for_each(|id| cluster.restart(id));
    cluster.unseal_all(&["n1", "n2"]);
    let schedule = |cluster: &Cluster, node: &str| {
        let mut command = cluster.cli_at(node);
        command.args(["--timeout", "3", "--output", "json", "key", "schedule-deletion", &id]);
        json(command.args(["--days", "7"]))
    };
    for node in ["n1", "n2"] {
        wait_for("the refusal", LONG, || {
            schedule(&cluster, node).unwrap_err().contains("clocks disagree").then_some(())
        });
    }

    cluster.restart("n3");
    cluster.unseal_all(&["n3"]);
    wait_for("the deletion's date", LONG, || schedule(&cluster, "n2").ok());
    let deletion_ms = key(&cluster, &["describe", &id]).unwrap()["deletion_ms"].as_u64().unwrap();
    assert!(deletion_ms > now_ms() + 14 * DAY_MS);
}

/// Approvals count only from the last addition or removal of a name. A fast clock must not move
/// that time into the future.
#[test]
#[ignore = "long: a further fault"]
fn one_fast_clock_does_not_keep_a_node_out() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let clocks = restart_with_fake_clocks(&mut cluster);
    clocks[node_index("n1")].shift(TWO_HOURS).unwrap();
    cluster.accept_clocks(&["n1"]);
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
#[ignore = "long: a further fault"]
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

fn shift_all(clocks: &[Clock], seconds: i64) {
    clocks.iter().for_each(|clock| clock.shift(seconds).unwrap());
}

/// Runs the command `line` with one operator share, and returns its standard error.
fn submit_share(cluster: &Cluster, line: &str, share: usize) -> String {
    let mut command = cluster.cli();
    command.args(line.split(' ')).arg("--share-file").arg(cluster.share_file(share));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Waits until `clock-wrong` has exactly these subjects. Returns the exit code and the report.
fn wait_for_clock_problems(cluster: &Cluster, subjects: &[&str]) -> (i32, Value) {
    wait_for(&format!("clock-wrong for {subjects:?}"), LONG, || {
        let (code, report) = doctor(cluster.cli(), &[]);
        let problems = problems(&report);
        let found = problems.iter().filter_map(|it| it.strip_prefix("clock-wrong")).map(str::trim);
        let is_expected = found.eq(subjects.iter().copied()) && !problems.contains("no-quorum");
        is_expected.then_some((code, report))
    })
}

/// From its next start, `n1` makes a backup every second.
fn schedule_backups(cluster: &Cluster) {
    let config = &cluster.node("n1").config;
    let section = "\n[backup]\nto = \"backups\"\nevery = \"1s\"\nkeep = 1\n";
    fs::write(config, fs::read_to_string(config).unwrap() + section).unwrap();
}

fn wait_for_backups(cluster: &Cluster, count: usize) {
    let written = || cluster.log_of("n1").matches("backup written and verified").count();
    let before = written();
    wait_for("scheduled backups", LONG, || (written() >= before + count).then_some(()));
}

fn count_backups(cluster: &Cluster, repository: &Path) -> usize {
    let list = json(cluster.command("backup list", &[]).arg(repository)).unwrap();
    list["backups"].as_array().unwrap().len()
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

    fn wait_for_destruction(&self, cluster: &Cluster) {
        wait_for("the destruction", LONG, || key(cluster, &["tombstone", &self.pending]).ok());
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
