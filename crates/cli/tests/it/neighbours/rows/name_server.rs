//! The only name server of nodes that know each other by name.

use std::fs;
use std::net::ToSocketAddrs;

use crate::harness::faults::name_server::{NameServer, Replies, named};
use crate::harness::faults::tool;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, conclave, run};
use crate::neighbours::nodes::{self, ALL, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_each_node};

const SERVER: &str = "127.0.0.54";
const UNRESOLVED: Cell = Cell::reports(&[on_each_node("name-unresolved", ".example.test")]);

pub const ROW: Row = Row {
    name: "name server",
    impact: "changes of addresses, and the next start",
    // The pause between two lookups, and the resolver's two attempts of 5 s.
    slowest_loop_secs: 20,
    start,
    hangs: UNRESOLVED,
    fails: UNRESOLVED,
    full: Cell::Impossible("nodes store nothing there"),
    empty: UNRESOLVED,
};

struct NamedNodes {
    cluster: Cluster,
    server: NameServer,
}

fn start() -> Box<dyn Fixture> {
    let server = NameServer::start(SERVER);
    // The file and its mount last as long as the test's namespaces.
    let resolv_conf = std::env::temp_dir().join("resolv.conf");
    fs::write(&resolv_conf, format!("nameserver {SERVER}\n")).unwrap();
    tool("mount", &["--bind", resolv_conf.to_str().unwrap(), "/etc/resolv.conf"]);
    let mut cluster = nodes::start("");
    cluster.empty_in(&["local"; 3]);
    ALL.iter().for_each(|id| give_name(&mut cluster, id));
    cluster.init_again(&[]).unwrap();
    Box::new(NamedNodes { cluster, server })
}

/// Restarts an empty node with a DNS name as its peer address.
fn give_name(cluster: &mut Cluster, id: &str) {
    cluster.kill(id);
    let dir = cluster.dir.path().join(id);
    let mut issue = conclave();
    issue.args(["pki", "issue", "node", id, "--region", "local", "--days", "1"]);
    issue.args(["--host", "127.0.0.1", "--host", &named(id, "127.0.0.1")]);
    run(issue.arg("--dir").arg(cluster.pki()).arg("--out").arg(&dir));
    let node = cluster.node_mut(id);
    node.peer = named(id, &node.peer);
    let settings = fs::read_to_string(&node.config)
        .unwrap()
        .replace("[peer]\n", &format!("[peer]\nadvertise = {:?}\n", node.peer))
        .replace("\"node.", &format!("\"{id}."));
    fs::write(&node.config, settings).unwrap();
    cluster.restart(id);
}

impl Fixture for NamedNodes {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        self.server.set(match failure {
            Failure::Hangs => Replies::Silence,
            Failure::Fails => Replies::ServerFailure,
            Failure::Empty => Replies::NoSuchName,
            Failure::Full => unreachable!(),
        });
    }

    fn assert_effect(&mut self, _: Failure) {
        self.cluster.node("n1").peer.to_socket_addrs().unwrap_err();
    }

    fn repair(&mut self, _: Failure) {
        self.server.set(Replies::Loopback);
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        eventually("successful lookups", || {
            let found = problems(&doctor(self.cluster.cli(), &[]).1);
            require(!found.iter().any(|it| it.starts_with("name-unresolved")), format!("{found:?}"))
        });
    }
}
