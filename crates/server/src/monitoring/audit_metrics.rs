//! The metrics of the history, searches, shipping and archiving.

use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use crate::audit::index::host::kept_entries;
use crate::hosted::HostedDomain;
use crate::monitoring::families::{gauges, label, optional_gauge};
use crate::node::Node;

pub(super) fn register_audit(registry: &mut Registry, node: &Node, hosted: &HostedDomain) {
    let archived = hosted.audit_start().ok().map(|start| start.head.size);
    let help = "Audit entries that archiving has removed from the nodes";
    optional_gauge(registry, "audit_archived_entries", help, archived);
    let history = hosted.replica.history();
    let help = "Older audit entries that this node has yet to fetch";
    optional_gauge(registry, "audit_missing_entries", help, Some(history.missing_entries()));
    let help = "Audit entries on the disk that this node has not verified since its start";
    optional_gauge(registry, "audit_unverified_entries", help, Some(history.unverified_entries));
    register_searches(registry, hosted);

    let size = hosted.replica.view().state().head().size;
    let (mut lags, mut failures) = (Vec::new(), Vec::new());
    for cursor in hosted.shipping_cursors(node.config.audit.target_names()).unwrap_or_default() {
        let since = hosted.shipping_failures.lock().get(&cursor.target).copied();
        let target = label("target", &cursor.target);
        lags.push((target.clone(), size.saturating_sub(cursor.next)));
        failures.push((target, since.map_or(0, |since| since.elapsed().as_secs())));
    }
    let help = "Audit entries after the replicated cursor of the target";
    gauges(registry, "audit_shipping_lag_entries", help, lags);
    let help = "How long this leader has failed to ship to the target";
    gauges(registry, "audit_shipping_failing_seconds", help, failures);
}

fn register_searches(registry: &mut Registry, hosted: &HostedDomain) {
    let (index, scanned) = (&hosted.audit_index, hosted.scanned_entries.load(Ordering::Relaxed));
    for (name, help, value) in [
        ("audit_scanned_entries", "Audit entries that searches have read", scanned),
        (
            "audit_indexed_entries",
            "Audit entries that were read for the index",
            index.indexed_entries(),
        ),
        (
            "audit_index_rebuilds",
            "Damaged, missing or outdated files of the index",
            index.rebuilds(),
        ),
    ] {
        registry.register(name, help, ConstCounter::new(value));
    }
    let lag = kept_entries(hosted).ok().map(|kept| index.lag(&kept));
    let help = "Audit entries in complete blocks that the index lacks";
    optional_gauge(registry, "audit_index_lag_entries", help, lag);
}
