//! A new node that does not catch up blocks no change of the members for long.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::thread::spawn;
use std::time::{Duration, Instant};

use crate::harness::{Cluster, LONG, NodeInfo, run, wait_for};

/// Sends `node add n9` to n1, and returns once n1 waits for a catch-up that never begins.
fn begin_stalled_addition(cluster: &mut Cluster) -> Child {
    cluster.add_spare_node("n9");
    let relay = relay_until_admitted(cluster.node("n9"));
    let mut add = cluster.cli_at("n1");
    add.args(["--timeout", "120", "node", "add", &format!("n9={relay}")]);
    for operator in 1..=3 {
        add.arg("--share-file").arg(cluster.share_file(operator));
    }
    let add = add.stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the admission", LONG, || cluster.log_of("n1").contains("admitted").then_some(()));
    add
}

/// Removes n9 at the node `at`, and asserts that this ends the addition, well before it gives up.
fn assert_removal_cancels(nodes: usize, at: &str, reason: &str) {
    let mut cluster = Cluster::start(nodes);
    let add = begin_stalled_addition(&mut cluster);
    let began = Instant::now();
    run(cluster.cli_at(at).args(["--timeout", "20", "node", "remove", "n9"]));
    let added = add.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&added.stderr);
    assert!(added.status.code() == Some(1) && stderr.contains(reason), "{stderr}");
    assert!(began.elapsed() < Duration::from_secs(25));
    assert_eq!(cluster.nodes_at(at).unwrap().len(), nodes);
    run(cluster.cli_at("n1").args(["operator", "rotate-root"]));
}

#[test]
fn a_removal_at_the_same_member_cancels_the_catch_up() {
    assert_removal_cancels(1, "n1", "`conclave node remove n9` has cancelled its catch-up");
}

#[test]
fn a_removal_at_another_member_cancels_the_catch_up() {
    assert_removal_cancels(3, "n2", "n9 was removed during its catch-up");
}

#[test]
#[ignore = "long: waits"]
fn a_sole_voter_gives_up_on_a_dead_new_node() {
    let mut cluster = Cluster::start(1);
    let mut add = begin_stalled_addition(&mut cluster);
    cluster.kill("n9");
    add.kill().unwrap();
    add.wait().unwrap();
    run(cluster.cli().args(["--timeout", "90", "operator", "rotate-root"]));
    let entries = run(cluster.cli().args(["--output=json", "audit", "list", "--action=AddNodes"]));
    let entries = String::from_utf8_lossy(&entries);
    assert!(entries.contains("it has shown no progress for 30 s"), "{entries}");
}

/// Forwards new connections to the peer port of `node` only until the node belongs to a domain, so
/// replication to the node never begins. Returns the relay's address.
pub fn relay_until_admitted(node: &NodeInfo) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (peer, domains) = (node.peer.clone(), node.data_dir.join("domains"));
    let is_admitted = move || domains.read_dir().is_ok_and(|entries| entries.count() > 0);
    spawn(move || {
        for client in listener.incoming().flatten().take_while(|_| !is_admitted()) {
            let server = TcpStream::connect(&peer).unwrap();
            for ends in [[&client, &server], [&server, &client]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().unwrap());
                spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    address
}
