//! A hanging node: the kernel still accepts connections, but the process never responds.

use std::time::{Duration, Instant};

use crate::harness::{Cluster, LONG, json, run, wait_for};
use serde_json::Value;

/// Operators run `status` during an incident, so the command must be quick. A connection times out
/// after 2 s, and a silent member counts as unreachable after 1 s. The rest is slack for a busy
/// machine.
const STATUS_MAX: Duration = Duration::from_secs(10);

fn timed_status(cluster: &Cluster, endpoints: &[&str]) -> Value {
    let urls: Vec<String> =
        endpoints.iter().map(|id| format!("https://{}", cluster.node(id).api)).collect();
    let mut command = cluster.cli();
    command.env("CONCLAVE_ENDPOINTS", urls.join(",")).args(["--output", "json", "status"]);
    let began = Instant::now();
    let status = json(&mut command).unwrap();
    let took = began.elapsed();
    eprintln!("{endpoints:?}: {} ms", took.as_millis());
    assert!(took <= STATUS_MAX, "{endpoints:?}: {took:?}");
    status
}

fn state_of(status: &Value, id: &str) -> String {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().find(|node| node["id"] == id).unwrap()["state"].as_str().unwrap().to_owned()
}

/// Pauses a follower, then the leader. For any order of endpoints, `status` must show the paused
/// node as unreachable and the rest as open.
#[test]
#[ignore = "long: waits"]
fn status_comes_soon_and_shows_the_node_that_hangs_unreachable() {
    let cluster = Cluster::start(3);
    for hanging in [cluster.follower(), cluster.leader()] {
        let others: Vec<&str> =
            cluster.nodes.iter().map(|node| node.id.as_str()).filter(|id| *id != hanging).collect();
        cluster.stop_process(&hanging);
        let orders = [
            vec![hanging.as_str(), others[0], others[1]],
            vec![others[0], hanging.as_str(), others[1]],
            vec![others[1]],
        ];
        // The first pass uses existing connections to the hanging node, the second pass new
        // connections.
        for order in orders.iter().chain(&orders) {
            let status = timed_status(&cluster, order);
            assert_eq!(state_of(&status, &hanging), "unreachable", "{status}");
            for other in &others {
                assert_eq!(state_of(&status, other), "open", "{status}");
            }
        }
        // Check the text output too.
        let text = run(cluster.cli_at(others[0]).arg("status"));
        let text = String::from_utf8(text).unwrap();
        let line = text.lines().find(|line| line.contains("unreachable")).unwrap();
        assert!(line.contains(&hanging) && line.contains("does not answer"), "{text}");

        cluster.continue_process(&hanging);
        wait_for("it to be back", LONG, || {
            (state_of(&cluster.status_at(others[0])?, &hanging) == "open").then_some(())
        });
    }
}
