//! The metrics of shipping and archiving.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::hosted::HostedDomain;
use crate::node::Node;

type ByTarget = Family<[(&'static str, String); 1], Gauge>;

pub(super) fn register_audit(registry: &mut Registry, node: &Node, hosted: &HostedDomain) {
    let cursors = hosted.shipping_cursors(node.config.audit.target_names());
    let (Ok(start), Ok(cursors)) = (hosted.audit_start(), cursors) else { return };
    let size = hosted.replica.view().state().head().size;
    let (lags, failures) = (ByTarget::default(), ByTarget::default());
    for cursor in cursors {
        let since = hosted.shipping_failures.lock().get(&cursor.target).copied();
        let label = [("target", cursor.target)];
        lags.get_or_create(&label).set(size.saturating_sub(cursor.next).cast_signed());
        let failing_s = since.map_or(0, |since| since.elapsed().as_secs());
        failures.get_or_create(&label).set(failing_s.cast_signed());
    }
    let entries = Unit::Other("entries".to_owned());
    let archived = ConstGauge::new(start.head.size.cast_signed());
    let help = "Audit entries that archiving has removed from the nodes";
    registry.register_with_unit("audit_archived", help, entries.clone(), archived);
    let help = "Audit entries after the replicated cursor of the target";
    registry.register_with_unit("audit_shipping_lag", help, entries, lags);
    let help = "How long this leader has failed to ship to the target";
    registry.register_with_unit("audit_shipping_failing", help, Unit::Seconds, failures);
}
