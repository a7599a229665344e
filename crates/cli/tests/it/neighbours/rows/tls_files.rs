//! The nodes' own TLS files and configuration, on a mount as a secret store provides it.

use std::fs;

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::harness::tls::{Ca, Metrics};
use crate::neighbours::nodes::{self, ALL, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_each_node};

const REFUSED: Cell = Cell::reports(&[
    on_each_node("tls-files-refused", "TLS files"),
    on_each_node("config-refused", "configuration"),
]);

pub const ROW: Row = Row {
    name: "TLS files and configuration file",
    impact: "new certificates, and the next start",
    // The second look at refused files.
    slowest_loop_secs: 60,
    start,
    hangs: Cell::reports(&[
        on_each_node("neighbour-hanging", "TLS"),
        on_each_node("neighbour-hanging", "conclave.toml"),
    ]),
    fails: REFUSED,
    full: Cell::Impossible("nodes only read them"),
    empty: REFUSED,
};

struct MountedFiles {
    mount: Mount,
    cluster: Cluster,
    /// Of each node, before the failure.
    reloads: [u64; 3],
}

fn start() -> Box<dyn Fixture> {
    let mount = Mount::create(4);
    let cluster = nodes::start("");
    for id in ALL {
        let names = ["ca.pem", "node.pem", "node.key", "conclave.toml"];
        nodes::move_files(&cluster, id, &names, &mount.path());
    }
    Box::new(MountedFiles { mount, cluster, reloads: [0; 3] })
}

impl MountedFiles {
    fn count_reloads(&self, id: &str) -> u64 {
        Metrics::of(&self.cluster, id).value("conclave_tls_files_replaced_total")
    }
}

impl Fixture for MountedFiles {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        self.reloads = ALL.map(|id| self.count_reloads(id));
        failure.inject_into(&mut self.mount);
        // Meanwhile, the secret store begins a change of the CA.
        let bundle = Ca::of(&self.cluster.pki()).cert_pem + &Ca::new("dev").cert_pem;
        for id in ALL {
            fs::write(self.mount.storage().join(id).join("ca.pem"), &bundle).unwrap();
        }
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_eq!(ALL.map(|id| self.count_reloads(id)), self.reloads);
    }

    fn repair(&mut self, _: Failure) {
        self.mount.repair();
    }

    fn wait_caught_up(&mut self, _: Failure, running: &[&str]) {
        for (id, before) in ALL.iter().zip(self.reloads).filter(|(id, _)| running.contains(id)) {
            eventually("the reload of the CAs", || require(self.count_reloads(id) > before, id));
        }
    }
}
