//! Fault injection into running nodes.
//!
//! The faults need root and a few tools, which `.ci/run` installs. Without them, [`ready`]
//! skips the test. A fault that never triggered fails it, because the run would prove nothing.
//! Dropping a fault undoes all changes to the machine, also after a panic.

pub mod clock;
pub mod disk;
pub mod issuer;
pub mod mount;
pub mod name_server;
pub mod namespaces;
pub mod proxy;
pub mod rot;
mod tamper;
pub mod trace;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use conclave_faults::Clock;
use conclave_hsm_faults::softhsm;
use conclave_input::time::unix_time;
use conclave_prerequisites::{has, has_programs, has_root};

use super::{Cluster, LONG, wait_for};

/// A node that refuses to start has usually exited by this time.
const REFUSED_START_TIME: Duration = Duration::from_secs(1);
const TOOLS: [&str; 12] = [
    "strace",
    "mkfs.ext4",
    "mount",
    "umount",
    "fsfreeze",
    "perl",
    "fallocate",
    "bindfs",
    "ip",
    "iptables-restore",
    "setpriv",
    "promtool",
];

/// Returns `false`, and reports the skipped test, without root or without a tool of the fault tests.
pub fn ready() -> bool {
    has_root()
        && has_programs(&TOOLS)
        && has("libfaketime", Clock::find_library().is_ok())
        && softhsm::ready()
}

/// Reads a count or duration from the environment. The default is for a short run.
pub fn count(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}

/// A small seeded generator (xorshift64*), for repeatable runs.
pub struct SeededRng(u64);

impl SeededRng {
    /// Takes the seed from `CONCLAVE_FAULT_SEED` or the clock, and prints the seed.
    pub fn new() -> Self {
        let now = unix_time();
        let seed = count("CONCLAVE_FAULT_SEED", u64::from(now.subsec_nanos()) << 8 | 1);
        eprintln!("CONCLAVE_FAULT_SEED={seed}");
        Self(seed.max(1))
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % end
    }
}

/// The result of starting a node.
#[derive(Debug)]
pub enum StartOutcome {
    /// The node responds to requests.
    Serving,
    /// The node exited, with the given log output.
    Refused(String),
}

impl StartOutcome {
    /// The log output of the refused start. Panics if the node is serving.
    pub fn refusal(self) -> String {
        match self {
            Self::Refused(log) => log,
            Self::Serving => panic!("the node serves"),
        }
    }
}

impl Cluster {
    /// Starts a node and waits until the node responds or exits.
    pub fn try_restart(&mut self, id: &str) -> StartOutcome {
        let from = self.log_of(id).len();
        self.launch(id, &[]);
        let launched = Instant::now();
        let ended = wait_for(&format!("{id} to answer or to end"), LONG, || {
            if self.has_exited(id) {
                return Some(true);
            }
            // Wait first, because `status` would keep retrying a node that exits meanwhile.
            (launched.elapsed() > REFUSED_START_TIME).then_some(())?;
            self.own_status(id).map(|_| false)
        });
        if !ended {
            return StartOutcome::Serving;
        }
        self.restarted.remove(id);
        StartOutcome::Refused(self.log_of(id)[from..].to_owned())
    }

    /// Whether the node's process has exited.
    pub fn has_exited(&mut self, id: &str) -> bool {
        match self.restarted.get_mut(id) {
            Some(child) => child.try_wait().unwrap().is_some(),
            None => !Path::new(&format!("/proc/{}", self.node(id).pid)).exists(),
        }
    }

    /// Waits for a node to exit, and returns the node's log from byte `from` on.
    pub fn wait_exited(&mut self, id: &str, from: usize) -> String {
        wait_for(&format!("{id} to stop by itself"), LONG, || self.has_exited(id).then_some(()));
        self.restarted.remove(id);
        self.log_of(id)[from..].to_owned()
    }

    /// Enters operator shares at the given nodes and waits until all are open. Retries at nodes
    /// that have just started or have no leader yet.
    pub fn unseal_all(&self, ids: &[&str]) {
        for id in ids {
            wait_for(&format!("{id} to take the shares"), LONG, || {
                let taken = self.enter_shares(id, &[1, 2, 3]).status.success();
                (taken || self.own_status(id)?["state"] == "open").then_some(())
            });
        }
        for id in ids {
            self.wait_state(id, "open");
        }
    }

    /// The names of all nodes.
    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.id.clone()).collect()
    }

    /// Asserts that all nodes are open, have equal audit heads, and confirm a valid audit log.
    pub fn assert_consistent(&self) {
        let names = self.names();
        let ids: Vec<&str> = names.iter().map(String::as_str).collect();
        ids.iter().for_each(|id| self.wait_state(id, "open"));
        self.wait_same_head(&ids);
        // Retry, because nodes occasionally write without a client (an audit key, a checkpoint).
        let verified = wait_for("every voter to confirm the log", LONG, || {
            let verified =
                super::json(self.cli().args(["--output", "json", "audit", "verify"])).unwrap();
            assert_eq!(verified["verified"], true, "{verified}");
            (verified["voters_agreeing"] == ids.len()).then_some(verified)
        });
        assert_eq!(verified["voters"], ids.len(), "{verified}");
    }

    /// The current Raft term of a node.
    pub fn term(&self, id: &str) -> Option<u64> {
        self.own_status(id)?["term"].as_u64()
    }
}

/// The state letter of a process, as in /proc: `T` stopped, `D` waiting for a disk.
pub fn process_state(pid: u32) -> char {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.chars().next().unwrap()
}

/// The state letters of all threads of a process.
pub fn thread_states(pid: u32) -> Vec<char> {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    tasks
        .filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok())
        .filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next())
        .collect()
}

/// Runs a tool that must succeed.
pub fn tool(name: &str, args: &[&str]) {
    let output = Command::new(name).args(args).output();
    let output = output.unwrap_or_else(|error| panic!("{name}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {args:?}: {stderr}");
}
