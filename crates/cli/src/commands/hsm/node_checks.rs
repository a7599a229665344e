//! Waits until the nodes have checked their key stores, which each does after a change.

use std::time::Duration;

use conclave_analysis::key_stores::{connected_names, describe_faults, find_checked};
use conclave_client::Client;
use conclave_proto::v1::{NodeStatus, StatusRequest};

/// Covers the start of a vendor's module and its login.
pub(crate) const CHECK_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The status of the nodes once each open one has checked `store`, or without a name every connected
/// store. After `limit`, the last status. Empty if no node answers.
pub(crate) async fn await_checks(
    client: &Client,
    store: Option<&str>,
    limit: Duration,
) -> Vec<NodeStatus> {
    let client = client.only_open();
    let mut nodes = Vec::new();
    let poll = async {
        while let Ok(status) = client.status(StatusRequest { local_only: false }).await {
            nodes = status.value.nodes;
            let names = store.map_or_else(|| connected_names(&nodes), |it| vec![it.to_owned()]);
            let has_checked =
                |node: &NodeStatus| names.iter().all(|name| find_checked(node, name).is_some());
            if nodes.iter().filter(|node| node.is_open()).all(has_checked) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // The caller reports the nodes without a result.
    let _ = tokio::time::timeout(limit, poll).await;
    nodes
}

/// What keeps `node` from using all keys of the connected `store`, or that this is not known yet.
pub(crate) fn describe_gaps(node: &NodeStatus, store: &str) -> Vec<String> {
    match find_checked(node, store) {
        Some(checked) => describe_faults(&node.id, checked),
        None => vec![format!(
            "{} has not checked the key store {store} yet; run `conclave doctor` once it is open",
            node.id
        )],
    }
}

/// The warnings about the new members `names`, which serve all other keys regardless.
pub(crate) async fn check_new_nodes(client: &Client, names: &[String]) -> Vec<String> {
    let nodes = await_checks(client, None, CHECK_TIME_MAX).await;
    let mut warnings = Vec::new();
    for store in connected_names(&nodes) {
        for node in nodes.iter().filter(|node| names.contains(&node.id)) {
            warnings.extend(describe_gaps(node, &store));
        }
    }
    warnings
}
