//! The key stores in `conclave status`. The first account gets them from the nodes' reports, and a
//! further account from DescribeCustomKeyStores.

use std::io::{self, Write};
use std::time::Duration;

use conclave_analysis::health::has_quorum;
use conclave_analysis::key_stores::{StoreSummary, describe_faults, listed_state};
use conclave_client::Client;
use conclave_proto::Feature;
use conclave_proto::v1::{
    CustomKeyStoresListEntry, DescribeCustomKeyStoresRequest, NodeStatus, StatusResponse,
};

use crate::output::{or_dash, printable, table};

/// The status must come quickly, also from a cluster in trouble.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// The stores of the caller's account. `None` if the cluster cannot list them, or the caller may not.
pub(super) async fn list_own(
    client: &Client,
    status: &StatusResponse,
) -> Option<Vec<CustomKeyStoresListEntry>> {
    let is_served = has_quorum(status)
        && status.clients_held_since_ms.is_none()
        && status.caller_account_suspended_ms.is_none();
    if !is_served || !Feature::KeyStores.is_in(status.feature_level) {
        return None;
    }
    let client = client.with_timeout(LISTING_TIMEOUT.min(client.timeout()));
    let listed = client.describe_custom_key_stores(DescribeCustomKeyStoresRequest::default());
    Some(listed.await.ok()?.value.custom_key_stores)
}

/// Writes nothing for an account without stores.
pub(super) fn write_own(
    out: &mut dyn Write,
    stores: &[CustomKeyStoresListEntry],
) -> io::Result<()> {
    if stores.is_empty() {
        return Ok(());
    }
    let rows = stores.iter().map(|store| {
        let name = store.custom_key_store_name.clone();
        [name, listed_state(store), store.key_count.to_string(), or_dash(&store.hsm_key)]
    });
    writeln!(out, "\n{}", table(["KEY STORE", "STATE", "KEYS", "DEFAULT SECRET"], rows))
}

/// Writes the stores of all accounts, and the faults of each node. Nothing without stores.
pub(super) fn write_all(out: &mut dyn Write, nodes: &[NodeStatus]) -> io::Result<()> {
    let stores = StoreSummary::list(nodes);
    if stores.is_empty() {
        return Ok(());
    }
    let rows = stores.into_iter().map(|store| {
        [
            store.name,
            store.state.to_owned(),
            store.keys.to_string(),
            store.objects.to_string(),
            or_dash(&store.ready_nodes.join(", ")),
            or_dash(&Vec::from_iter(store.devices).join("; ")),
        ]
    });
    let header = ["KEY STORE", "STATE", "KEYS", "OBJECTS", "READY ON", "DEVICE"];
    writeln!(out, "\n{}", table(header, rows))?;
    for node in nodes {
        for fault in node.key_stores.iter().flat_map(|store| describe_faults(&node.id, store)) {
            writeln!(out, "{}", printable(&fault))?;
        }
    }
    Ok(())
}
