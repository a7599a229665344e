//! Rolling upgrades and downgrades under load, between real builds. `scripts/soak upgrade` makes the
//! builds and runs these tests.

mod load;
mod next_version;
mod regions;
mod release;

use std::fs;

use self::load::Load;
use crate::harness::{self, Cluster, run};

/// Moves one node after the other to `binary`. `None` is this build.
fn replace_binaries(cluster: &mut Cluster, load: &Load, binary: Option<&str>) {
    for id in ["n1", "n2", "n3"] {
        replace_binary(cluster, id, binary);
        load.rewrite_every_key(cluster);
        if id == "n2" {
            // Both versions take part in a dealing.
            run(cluster.cli().args(["--timeout", "120", "operator", "rotate-root"]));
        }
    }
    eprintln!("all nodes run {}", binary.unwrap_or("this build"));
}

fn replace_binary(cluster: &mut Cluster, id: &str, binary: Option<&str>) {
    cluster.terminate(id);
    cluster.node_mut(id).select_binary(binary);
    cluster.restart(id);
    cluster.unseal(id);
    let running = fs::read_link(format!("/proc/{}/exe", cluster.pid(id))).unwrap();
    assert_eq!(running, fs::canonicalize(binary.map_or_else(harness::binary, Into::into)).unwrap());
}
