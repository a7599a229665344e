//! The cache directory, where each node keeps the contents of its records in a sled database.

use std::fs;
use std::os::unix::fs::symlink;

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::neighbours::nodes::{self, ALL, call};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_any_node, on_each_node};

pub const ROW: Row = Row {
    name: "cache directory",
    impact: "the next start",
    // sled writes twice a second, so only the deadline of the check for free space counts.
    slowest_loop_secs: 15,
    start: || {
        Box::new(CacheDirectory { mount: None, cluster: nodes::start(""), key: String::new() })
    },
    hangs: Cell::reports(&[on_each_node("neighbour-hanging", "cache")]),
    fails: Cell::stops_service(
        &[on_any_node("no-quorum", "")],
        "The directory holds the node's own database of records, so the node exits at its next \
         write and logs the cause. Nothing is lost, because each start rebuilds the database. Keep \
         `cache_dir` on a local disk, where it cannot fail for all nodes at once.",
    ),
    full: Cell::reports(&[on_each_node("cache-disk-nearly-full", "cache_dir")]),
    empty: Cell::differs(
        &[],
        "`doctor` has nothing to report: a node keeps its database open, and each start builds a \
         new one.",
    ),
};

struct CacheDirectory {
    mount: Option<Mount>,
    cluster: Cluster,
    /// The key that was created last before the failure.
    key: String,
}

impl Fixture for CacheDirectory {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn prepare(&mut self, failure: Failure) {
        let mount = Mount::create(256);
        // A node reserves space with fallocate, which local disks have and bindfs lacks.
        let dir = if failure == Failure::Full { mount.storage() } else { mount.path() };
        nodes::reconfigure(&mut self.cluster, |cluster, id| {
            let cache = cluster.node(id).config.with_file_name("cache");
            fs::remove_dir_all(&cache).unwrap();
            symlink(&dir, cache).unwrap();
        });
        self.mount = Some(mount);
    }

    fn inject(&mut self, failure: Failure) {
        self.key =
            call(&self.cluster, "key create").unwrap()["key_id"].as_str().unwrap().to_owned();
        failure.inject_into(self.mount.as_mut().unwrap());
    }

    fn sustain(&mut self, failure: Failure) {
        // The nodes share the disk, and one that stops gives back the space that it has reserved.
        if failure == Failure::Full {
            self.mount.as_ref().unwrap().fill();
        }
        let written = call(&self.cluster, "--timeout 10 key create");
        assert!(written.is_ok() || failure == Failure::Fails, "{written:?}");
    }

    fn assert_effect(&mut self, failure: Failure) {
        let running: Vec<_> = ALL.into_iter().filter(|id| !self.cluster.has_exited(id)).collect();
        match failure {
            // The last node writes nothing if the others exit before it has learnt of a commit.
            Failure::Fails => assert!(running.len() <= 1, "{running:?}"),
            _ => assert_eq!(running, ALL),
        }
    }

    fn repair(&mut self, _: Failure) {
        self.mount.as_mut().unwrap().repair();
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        call(&self.cluster, &format!("key disable {}", self.key)).unwrap();
    }
}
