//! The audit archive, in a shared directory.

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries};
use crate::neighbours::nodes::{self, ALL, call, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_any_node, on_each_node};

use super::audit_targets::{assert_not_shipped, log_size};

const STALLED: Symptom = on_any_node("shipping-stalled", "archive_to");
const UNREACHABLE: Symptom = on_each_node("archive-unreachable", "/mount");

pub const ROW: Row = Row {
    name: "audit archive",
    impact: "archiving, so the log grows beyond its window until the [disks are full](../guides/audit-archive.md#if-the-archive-falls-behind)",
    // The longest pause between two attempts.
    slowest_loop_secs: 30,
    start,
    hangs: Cell::reports(&[on_each_node("neighbour-hanging", "audit archive"), UNREACHABLE]),
    fails: Cell::reports(&[UNREACHABLE, STALLED]),
    full: Cell::reports(&[STALLED]),
    empty: Cell::reports(&[UNREACHABLE, STALLED]),
};

struct SharedDirectory {
    mount: Mount,
    cluster: Cluster,
    /// The size of the audit log at the start of the failure.
    size_before: u64,
}

fn start() -> Box<dyn Fixture> {
    let mount = Mount::create(32);
    let cluster = nodes::start(&format!(
        "[backup]\nto = 'backups'\n[audit]\narchive_to = {:?}\nlocal_gib = 0.01",
        mount.path()
    ));
    call(&cluster, "key create --alias filler").unwrap();
    eventually("the first file", || {
        let status = call(&cluster, "audit status")?;
        require(status["targets"][0]["acknowledged"] != 0, status)
    });
    Box::new(SharedDirectory { mount, cluster, size_before: 0 })
}

impl Fixture for SharedDirectory {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        failure.inject_into(&mut self.mount);
        self.size_before = log_size(&self.cluster);
        add_large_entries(&self.cluster, "alias/filler", &ALL, SEGMENT_ENTRIES);
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_not_shipped(&self.cluster, self.size_before);
    }

    fn repair(&mut self, _: Failure) {
        self.mount.repair();
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        eventually("the trim", || {
            let status = call(&self.cluster, "audit status")?;
            require(status["first"].as_u64() >= Some(self.size_before), status)
        });
        let verify =
            format!("audit verify --offline --audit-archive {}", self.mount.storage().display());
        assert!(call(&self.cluster, &verify).unwrap()["size"].as_u64() >= Some(self.size_before));
    }
}
