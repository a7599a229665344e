//! A cluster whose clocks move on, and the steps from a key's deletion to its receipt.
//!
//! An open node follows a clock that steps ahead by up to five minutes in all. For a longer time, the
//! members restart, which also empties their caches and their memory.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use conclave_audit::erasure::SCOPE;
use conclave_audit::parameters::Step;
use conclave_faults::Clock;
use conclave_input::time::{DAY_MS, now_ms};
use serde_json::{Value, json};

use super::files::list_files;
use super::repository::Repository;
use crate::harness::faults::clock::restart_with_fake_clocks_in;
use crate::harness::{Cluster, LONG, conclave, json, run, run_with_input, wait_for};

pub(super) const HOUR_MS: u64 = 3_600_000;
/// A node logs this after it has rewritten its files, and before it reports.
pub(super) const SWEPT: &str = "swept the Raft log";
/// The time that a test has between [`Scene::approach`] and the destruction.
const APPROACH_MS: u64 = 200_000;
/// The first round waits about ten seconds for the destruction to be safely in the past.
const FIRST_ROUND_DELAY_MS: u64 = 15_000;
/// Several runs of the loops that start rounds and erase keys. No event shows that they do nothing.
pub(super) const OBSERVATION_TIME: Duration = Duration::from_secs(3);

pub(super) struct Scene<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) repository: Option<Repository>,
    /// In the order in which they sweep.
    pub(super) members: Vec<String>,
    stopped: Option<String>,
    clocks: Vec<Clock>,
    shift_secs: u64,
    /// The time at which the members last started together.
    started_ms: u64,
    /// The scheduled backups before the one that [`Self::wait_for_backup`] waits for.
    earlier_backups: usize,
    /// The ids of the keys with a scheduled deletion.
    doomed: Vec<String>,
}

/// A key with the dates that `key schedule-deletion` has printed.
pub(super) struct DoomedKey {
    pub(super) id: String,
    pub(super) deletion_ms: u64,
    pub(super) erased_by_ms: u64,
}

impl<'a> Scene<'a> {
    /// Restarts the nodes with clocks that move, with memory that root can read, and with the
    /// repository.
    pub(super) fn new(cluster: &'a mut Cluster, repository: Option<Repository>) -> Self {
        let regions = vec!["local"; cluster.nodes.len()];
        Self::in_regions(cluster, &regions, repository)
    }

    pub(super) fn in_regions(
        cluster: &'a mut Cluster,
        regions: &[&str],
        repository: Option<Repository>,
    ) -> Self {
        let backup = repository.as_ref().map(Repository::to_section).unwrap_or_default();
        let variables = repository.as_ref().map(Repository::variables).unwrap_or_default();
        for node in &mut cluster.nodes {
            let config = fs::read_to_string(&node.config).unwrap();
            let memory = "[memory]\nsecret_pages = \"mlock\"";
            fs::write(&node.config, format!("{config}\n{memory}\n{backup}")).unwrap();
            node.env.extend(variables.clone());
        }
        cluster.extend_env(variables);
        let clocks = restart_with_fake_clocks_in(cluster, regions);
        cluster.extend_env(clocks[0].env());
        let mut members = cluster.names();
        members.sort_by_cached_key(|id| {
            wait_for("a Raft id", LONG, || cluster.own_status(id)?["raft_id"].as_u64())
        });
        let mut scene = Self {
            cluster,
            repository,
            members,
            stopped: None,
            clocks,
            shift_secs: 0,
            started_ms: 0,
            earlier_backups: 0,
            doomed: Vec::new(),
        };
        scene.wait_for_backup();
        scene
    }

    pub(super) fn repository(&self) -> &Repository {
        self.repository.as_ref().unwrap()
    }

    pub(super) fn running(&self) -> Vec<&str> {
        let running = self.members.iter().filter(|id| self.stopped.as_ref() != Some(*id));
        running.map(String::as_str).collect()
    }

    /// The files in a node's data directory and cache.
    pub(super) fn list_files_of(&self, id: &str) -> Vec<PathBuf> {
        let node = self.cluster.node(id);
        [list_files(&node.data_dir), list_files(&node.config.with_file_name("cache"))].concat()
    }

    /// Runs the command `line`, which must succeed.
    #[track_caller]
    pub(super) fn call(&self, line: &str) -> Value {
        self.try_call(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    pub(super) fn try_call(&self, line: &str) -> Result<Value, String> {
        json(&mut self.cluster.command(&format!("--timeout 60 {line}"), &[]))
    }

    /// The successful audit entries of an action.
    pub(super) fn audited(&self, action: &str) -> Vec<Value> {
        let line = format!("audit list --limit 100000 --outcome success --action {action}");
        self.call(&line)["entries"].as_array().unwrap().clone()
    }

    /// The time of all clocks.
    pub(super) fn now_ms(&self) -> u64 {
        now_ms() + 1_000 * self.shift_secs
    }

    /// Stops the running members, and starts them this much later.
    pub(super) fn pass(&mut self, duration_ms: u64) {
        self.restart_at(self.now_ms() + duration_ms);
    }

    /// Like [`Self::pass`], for a time after which a backup is due. Waits for that backup.
    pub(super) fn pass_with_backup(&mut self, duration_ms: u64) {
        self.pass(duration_ms);
        self.wait_for_backup();
    }

    /// Waits for a further scheduled backup and its retention, if there is a repository.
    pub(super) fn wait_for_backup(&mut self) {
        if self.repository.is_some() {
            self.earlier_backups = wait_for("a scheduled backup", LONG, || {
                Some(self.count_backups()).filter(|count| *count > self.earlier_backups)
            });
        }
    }

    /// Stops a member until [`Self::start_member`].
    pub(super) fn stop_member(&mut self, id: &str) {
        self.cluster.terminate(id);
        self.stopped = Some(id.to_owned());
        self.call_only_running();
    }

    pub(super) fn start_member(&mut self, id: &str) {
        self.cluster.restart(id);
        self.cluster.unseal_all(&[id]);
        self.stopped = None;
        self.call_only_running();
    }

    /// Sends SIGKILL to a member, and starts it again.
    pub(super) fn crash(&mut self, id: &str) {
        self.cluster.kill(id);
        self.start_member(id);
    }

    /// Forgets the nodes that have left the cluster.
    pub(super) fn keep_members(&mut self, ids: &[&str]) {
        self.members.retain(|id| ids.contains(&id.as_str()));
        self.call_only_running();
    }

    /// Starts the only member after a restore or a promotion, and lets the clients in.
    pub(super) fn finish_recovery(&mut self, id: &str) {
        self.keep_members(&[id]);
        self.cluster.restart(id);
        run(&mut self.cluster.command("--timeout 120 recover finish", &[1, 2, 3]));
        self.call("recover admit-clients");
    }

    /// Creates a key with the further `flags`, and uses it once. Returns its id.
    pub(super) fn create_key(&self, flags: &str) -> String {
        let created = self.call(format!("key create {flags}").trim_end());
        let id = created["key_id"].as_str().unwrap().to_owned();
        self.use_key(&id);
        id
    }

    pub(super) fn use_key(&self, id: &str) {
        let mut encrypt = self.cluster.cli();
        let output = run_with_input(encrypt.args(["--timeout", "60", "encrypt", id]), b"secret");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    pub(super) fn schedule_deletion(&mut self, id: &str) -> DoomedKey {
        let shown = self.call(&format!("key schedule-deletion {id} --days 7"));
        let date = |name: &str| shown[name].as_u64().unwrap_or_else(|| panic!("{name}: {shown}"));
        self.doomed.push(id.to_owned());
        DoomedKey {
            id: id.to_owned(),
            deletion_ms: date("deletion_ms"),
            erased_by_ms: date("erased_by_ms"),
        }
    }

    /// Restarts the members shortly before the key's deletion. The newest backup then has the key.
    pub(super) fn approach(&mut self, key: &DoomedKey) {
        self.restart_at(key.deletion_ms - APPROACH_MS);
        self.wait_for_backup();
    }

    /// Follows [`Self::approach`], and lets the same processes destroy the key.
    pub(super) fn destroy(&mut self, key: &DoomedKey) {
        self.set_clocks(key.deletion_ms);
        let line = format!("key tombstone {}", key.id);
        wait_for("the destruction", LONG, || self.try_call(&line).ok());
    }

    /// Skips the seconds from a destruction to the first round.
    pub(super) fn skip_to_first_round(&mut self) {
        self.set_clocks(self.now_ms() + FIRST_ROUND_DELAY_MS);
    }

    /// Takes a key from its scheduled deletion to the end of the first round.
    pub(super) fn destroy_and_sweep(&mut self, key: &DoomedKey) {
        self.approach(key);
        self.destroy(key);
        self.skip_to_first_round();
        self.wait_for_round(key);
    }

    /// Waits until a round has begun since the last common start, and `ids` have reported in it.
    /// Also returns if the key is erased, because no round follows then.
    pub(super) fn wait_for_reports(&self, key: &DoomedKey, ids: &[&str]) {
        let time_of = |entry: &Value| entry["time_ms"].as_u64().unwrap();
        wait_for(&format!("a round with reports of {ids:?}"), 2 * LONG, || {
            let entries = self.audited("SweepFiles");
            let starts = entries.iter().filter(|it| has_step(it, Step::Begin));
            let start = starts.max_by_key(|it| time_of(it));
            let start = start.filter(|it| time_of(it) >= self.started_ms);
            let is_done = start.is_some_and(|start| {
                let is_report = |it: &&Value| {
                    has_step(it, Step::End)
                        && parameter(it, "round") == parameter(start, "round")
                        && time_of(it) >= time_of(start)
                };
                let reports: Vec<&Value> = entries.iter().filter(is_report).collect();
                let mut principals = ids.iter().map(|id| format!("node/{id}"));
                principals.all(|name| reports.iter().any(|it| it["principal"] == name))
            });
            (is_done || self.is_erased(key)).then_some(())
        });
    }

    /// Like [`Self::wait_for_reports`], for all members.
    pub(super) fn wait_for_round(&self, key: &DoomedKey) {
        self.wait_for_reports(key, &self.running());
    }

    pub(super) fn tombstone(&self, key: &DoomedKey) -> Value {
        self.call(&format!("key tombstone {}", key.id))
    }

    pub(super) fn is_erased(&self, key: &DoomedKey) -> bool {
        self.tombstone(key)["erased_ms"].as_u64() > Some(0)
    }

    /// Asserts for some seconds that the key is not erased.
    pub(super) fn assert_erasure_waits(&self, key: &DoomedKey) {
        let began = Instant::now();
        wait_for("the end of the observation", LONG, || {
            assert!(!self.is_erased(key), "the key is erased too early");
            (began.elapsed() > OBSERVATION_TIME).then_some(())
        });
    }

    /// Waits for the erasure, checks its date, and verifies its receipt without the cluster. The
    /// receipt must list exactly the copies `outside`. Returns the time of the erasure.
    pub(super) fn assert_erased(&self, key: &DoomedKey, outside: &[&str]) -> u64 {
        wait_for("the erasure", 2 * LONG, || self.is_erased(key).then_some(()));
        let tombstone = self.tombstone(key);
        let erased_ms = tombstone["erased_ms"].as_u64().unwrap();
        assert!(erased_ms <= key.erased_by_ms, "promised by {}: {tombstone}", key.erased_by_ms);
        let second_round_ms = tombstone["destroyed_ms"].as_u64().unwrap() + DAY_MS;
        assert!(erased_ms >= second_round_ms, "erased before a second round: {tombstone}");
        assert_eq!(tombstone["outside"], json!(outside), "{tombstone}");
        let names_key = |entry: &Value| entry["resources"] == json!([tombstone["arn"]]);
        let entries = self.audited("EraseKey");
        assert_eq!(entries.iter().filter(|it| names_key(it)).count(), 1, "{entries:#?}");

        let receipt = self.verify_receipt(tombstone["erasure_request_id"].as_str().unwrap());
        let erasure = &receipt["erasure"];
        assert!(receipt["action"] == "EraseKey" && names_key(&receipt), "{receipt}");
        assert_eq!(erasure["members"], json!(self.members), "{receipt}");
        assert_eq!(erasure["outside"], json!(outside), "{receipt}");
        assert_eq!(erasure["destroyed_ms"], tombstone["destroyed_ms"], "{receipt}");
        assert_eq!(erasure["scope"], SCOPE, "{receipt}");
        erased_ms
    }

    /// Fetches a receipt, and verifies it with nothing but the audit key.
    fn verify_receipt(&self, request_id: &str) -> Value {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("receipt.json");
        self.call(&format!("audit receipt --request-id {request_id} --out {}", file.display()));
        let mut verify = conclave();
        verify.env_clear().env("CONCLAVE_AUDIT_KEY", &self.cluster.env()["CONCLAVE_AUDIT_KEY"]);
        verify.args(["--output", "json", "audit", "verify-receipt", "--in"]).arg(&file);
        json(&mut verify).unwrap()
    }

    fn restart_at(&mut self, time_ms: u64) {
        let running: Vec<String> = self.running().into_iter().map(str::to_owned).collect();
        running.iter().for_each(|id| self.cluster.terminate(id));
        self.earlier_backups = self.count_backups();
        self.set_clocks(time_ms);
        self.started_ms = time_ms;
        running.iter().for_each(|id| self.cluster.launch(id, &[]));
        self.cluster.unseal_all(&self.running());
    }

    /// Never sets the clocks back.
    fn set_clocks(&mut self, time_ms: u64) {
        self.shift_secs += time_ms.saturating_sub(self.now_ms()).div_ceil(1_000);
        for clock in &self.clocks {
            clock.shift(self.shift_secs.cast_signed()).unwrap();
        }
    }

    fn count_backups(&self) -> usize {
        let logs = self.members.iter().map(|id| self.cluster.log_of(id));
        logs.map(|log| log.matches("backup written and verified").count()).sum()
    }

    fn call_only_running(&mut self) {
        let running: Vec<String> = self.running().into_iter().map(str::to_owned).collect();
        self.cluster.set_endpoints(&Vec::from_iter(running.iter().map(String::as_str)));
    }
}

/// A failed test shows how far the erasure has come.
impl Drop for Scene<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let call = |line: &str| {
            json(&mut self.cluster.command(&format!("--timeout 5 {line}"), &[]))
                .unwrap_or_else(Value::from)
        };
        eprintln!("--- at {}:", self.now_ms());
        for id in &self.doomed {
            eprintln!("{}", call(&format!("key tombstone {id}")));
        }
        let listed = call("audit list --limit 100000 --action SweepFiles");
        for it in listed["entries"].as_array().into_iter().flatten() {
            eprintln!("{} {} {}", it["time_ms"], it["principal"], it["parameters"]);
        }
    }
}

/// The value of a parameter in an entry of `audit list`.
pub(super) fn parameter<'a>(entry: &'a Value, name: &str) -> Option<&'a str> {
    entry["parameters"].as_array()?.iter().find(|it| it["name"] == name)?["value"].as_str()
}

fn has_step(entry: &Value, step: Step) -> bool {
    let (name, value) = step.to_parameter();
    parameter(entry, name) == Some(value.as_str())
}
