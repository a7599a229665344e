//! The metric of the calendar. Each node counts the rows of its own files, of the issuing CA and of
//! the proofs of shares. The leader adds those of its last scan of the records.

use conclave_kms::calendar::{Facts, Records, list_ends};
use conclave_kms::certificates::read_issuing_ca;
use conclave_proto::v1::{NodeStatus, StatusResponse};
use prometheus_client::registry::Registry;

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::monitoring::families::{gauges, label};
use crate::node::Node;

pub(super) fn register_calendar(registry: &mut Registry, node: &Node, hosted: &HostedDomain) {
    let own = NodeStatus {
        id: node.name.clone(),
        end_dates: node.end_dates(),
        kms_seal: hosted.kms_seal_status(),
        ..NodeStatus::default()
    };
    let status = StatusResponse {
        feature_level: hosted.feature_level(),
        nodes: vec![own],
        restart_readiness: hosted.restart_readiness(&node.config, &[]).or_omit(),
        ..StatusResponse::default()
    };
    // A sealed node does not know the terms.
    let records = Records { ca: look_up(hosted, read_issuing_ca).ok(), ..Records::default() };
    let now_ms = hosted.best_time_ms();
    let rows = list_ends(&Facts { now_ms, status, records, ..Facts::default() });
    let mut counts = node.certificate_log.due_rows.lock().clone();
    if let Some(domain) = hosted.info() {
        let due = rows.iter().filter(|row| row.is_due(now_ms)).count();
        *counts.entry(domain.account.clone()).or_default() += due;
    }
    let series = counts.into_iter().map(|(account, count)| (label("account", account), count));
    gauges(registry, "calendar_due_rows", "Things that end soon or have ended", series);
}
