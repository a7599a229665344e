//! The targets to which the leader ships the audit log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use parking_lot::Mutex;
use tempfile::NamedTempFile;

use crate::harness::faults::mount::Mount;
use crate::harness::files::read_tree;
use crate::harness::tls::Ca;
use crate::harness::{Cluster, address, json, run};
use crate::neighbours::nodes::{self, ALL, call, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_any_node};
use crate::operations::audit::shipping::Siem;

pub const STALLED: Symptom = on_any_node("shipping-stalled", "siem");

pub const FILES: Row = Row {
    name: "directory of audit files",
    impact: "shipping to this target, and so archiving",
    // The longest pause between two attempts.
    slowest_loop_secs: 30,
    start: start_with_files,
    hangs: Cell::reports(&[on_any_node("neighbour-hanging", "/mount"), STALLED]),
    fails: Cell::reports(&[STALLED]),
    full: Cell::reports(&[STALLED]),
    empty: Cell::reports(&[STALLED]),
};

pub const SYSLOG: Row = Row {
    name: "syslog receiver",
    start: start_with_syslog,
    hangs: Cell::reports(&[STALLED]),
    empty: Cell::differs(
        &[],
        "Syslog cannot tell a node that acknowledged events are gone, so `doctor` reports nothing. \
         `conclave audit gaps` finds the loss, and `conclave audit events` prints the events again.",
    ),
    ..FILES
};

struct FileTarget {
    mount: Mount,
    cluster: Cluster,
    /// The size of the audit log at the start of the failure.
    size_before: u64,
}

fn start_with_files() -> Box<dyn Fixture> {
    let mount = Mount::create(32);
    let cluster =
        nodes::start(&format!("[[audit.files]]\nname = 'siem'\ndir = {:?}", mount.path()));
    wait_until_shipped(&cluster);
    Box::new(FileTarget { mount, cluster, size_before: 0 })
}

impl Fixture for FileTarget {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        failure.inject_into(&mut self.mount);
        self.size_before = log_size(&self.cluster);
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_not_shipped(&self.cluster, self.size_before);
    }

    fn repair(&mut self, _: Failure) {
        self.mount.repair();
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        let last = wait_until_shipped(&self.cluster);
        let files = Vec::from_iter(read_tree(&self.mount.storage()).into_keys());
        check_complete(&self.cluster, &files, last).unwrap();
    }
}

/// A syslog receiver that can fail.
pub struct Receiver {
    address: String,
    ca: Ca,
    events: NamedTempFile,
    failure: Arc<Mutex<Option<Failure>>>,
    server: Option<Siem>,
}

impl Receiver {
    /// The name of the file with the receiver's CA, beside each node's configuration.
    pub const CA_FILE: &str = "siem-ca.pem";

    pub fn start() -> Self {
        let mut receiver = Self {
            address: address(),
            ca: Ca::new("siem"),
            events: NamedTempFile::new().unwrap(),
            failure: Arc::default(),
            server: None,
        };
        receiver.set_failure(None);
        receiver
    }

    /// Starts a cluster, which ships to this receiver after [`Self::install_ca`].
    pub fn start_cluster(&self) -> Cluster {
        nodes::start(&format!(
            "[[audit.syslog]]\nname = 'siem'\naddress = {:?}\nca = {:?}",
            self.address,
            Self::CA_FILE
        ))
    }

    pub fn install_ca(&self, cluster: &Cluster) {
        for id in ALL {
            let path = cluster.node(id).config.with_file_name(Self::CA_FILE);
            fs::write(path, &self.ca.cert_pem).unwrap();
        }
    }

    /// Waits for the cursor, and checks that the receiver has every entry before it.
    pub fn check_complete(&self, cluster: &Cluster) -> Result<(), String> {
        check_complete(cluster, &[self.events.path().to_owned()], wait_until_shipped(cluster))
    }

    fn set_failure(&mut self, failure: Option<Failure>) {
        *self.failure.lock() = failure;
        if failure == Some(Failure::Fails) {
            self.server = None;
        } else if self.server.is_none() {
            let failure = Arc::clone(&self.failure);
            let file = self.events.path().to_owned();
            self.server = Some(Siem::start_with(&self.address, &self.ca, move |messages| {
                while *failure.lock() == Some(Failure::Hangs) {
                    thread::sleep(Duration::from_millis(100));
                }
                *failure.lock() != Some(Failure::Full) && Siem::store(&file, messages)
            }));
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        // Releases the server's thread, if it hangs.
        self.set_failure(Some(Failure::Fails));
    }
}

struct SyslogTarget {
    cluster: Cluster,
    receiver: Receiver,
    /// The size of the audit log at the start of the failure.
    size_before: u64,
}

fn start_with_syslog() -> Box<dyn Fixture> {
    let receiver = Receiver::start();
    let cluster = receiver.start_cluster();
    receiver.install_ca(&cluster);
    wait_until_shipped(&cluster);
    Box::new(SyslogTarget { cluster, receiver, size_before: 0 })
}

impl Fixture for SyslogTarget {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        match failure {
            Failure::Empty => fs::write(&self.receiver.events, "").unwrap(),
            _ => self.receiver.set_failure(Some(failure)),
        }
        self.size_before = log_size(&self.cluster);
    }

    fn assert_effect(&mut self, failure: Failure) {
        if failure == Failure::Empty {
            let error = self.receiver.check_complete(&self.cluster).unwrap_err();
            assert!(error.contains("gaps: 1,"), "{error}");
        } else {
            assert_not_shipped(&self.cluster, self.size_before);
        }
    }

    fn repair(&mut self, failure: Failure) {
        self.receiver.set_failure(None);
        if failure == Failure::Empty {
            let line = format!("audit events --from 0 --to {}", self.size_before);
            let events = String::from_utf8(run(&mut self.cluster.command(&line, &[]))).unwrap();
            assert!(Siem::store(self.receiver.events.path(), &Vec::from_iter(events.lines())));
        }
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        self.receiver.check_complete(&self.cluster).unwrap();
    }
}

pub fn log_size(cluster: &Cluster) -> u64 {
    call(cluster, "audit status").unwrap()["size"].as_u64().unwrap()
}

/// Asserts that the cursor has stayed near `size_before`, while the log has grown.
pub fn assert_not_shipped(cluster: &Cluster, size_before: u64) {
    // A few events fit into the last block of a file on a full disk.
    let limit = size_before + 8;
    let cursor = read_cursor(cluster);
    assert!(cursor <= limit && limit < log_size(cluster), "from {size_before} to {cursor}");
}

/// Returns the index of an entry that is newer than this call, once the target has acknowledged it.
fn wait_until_shipped(cluster: &Cluster) -> u64 {
    let last = log_size(cluster);
    run(&mut cluster.command("random --bytes 8", &[]));
    eventually("the target's acknowledgement", || {
        let cursor = read_cursor(cluster);
        require(cursor > last, format!("the cursor is at {cursor} of {last}"))
    });
    last
}

fn read_cursor(cluster: &Cluster) -> u64 {
    call(cluster, "audit status").unwrap()["targets"][0]["acknowledged"].as_u64().unwrap()
}

fn check_complete(cluster: &Cluster, files: &[PathBuf], last: u64) -> Result<(), String> {
    json(cluster.command(&format!("audit gaps --from 0 --to {last} --in"), &[]).args(files))
        .map(drop)
}
