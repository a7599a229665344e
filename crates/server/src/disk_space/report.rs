//! The findings about disk space, and the loop that keeps them and the forecast current.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_replica::ReserveState;

use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The cluster time between two measurements of the audit log's growth.
const MEASURE_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// Enough notice to order a disk, or to export a large log.
const DAYS_LEFT_MIN: u32 = 14;

pub(crate) async fn watch_disk(DomainHost { node, hosted }: DomainHost) {
    let mut measured_ms = 0;
    loop {
        hosted.report_disk(&node.findings);
        tokio::time::sleep(REPORT_INTERVAL).await;
        if let Some(now_ms) = hosted.replica.now_ms()
            && hosted.replica.has_quorum()
            && now_ms.abs_diff(measured_ms) >= MEASURE_INTERVAL_MS
        {
            measured_ms = now_ms;
            let replica = hosted.replica.clone();
            let measure = move || replica.measure_audit_growth(now_ms);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(measure).await {
                tracing::info!(%error, "cannot update the forecast of disk space, trying again later");
            }
        }
    }
}

impl HostedDomain {
    /// Keeps the findings in step with the replica.
    pub(crate) fn report_disk(&self, findings: &Findings) {
        let replica = &self.replica;
        let reserve = replica.reserve();
        let needed_mib = reserve.needed_free_bytes() >> 20;
        let space = format!("{} MiB are free, and it needs {needed_mib}", reserve.free_bytes >> 20);
        let is_released = reserve.state == ReserveState::Released;
        let is_missing = reserve.state == ReserveState::Missing;
        findings.set(FindingKind::DiskReserveReleased, "", is_released.then_some(&space));
        findings.set(FindingKind::DiskReserveMissing, "", is_missing.then_some(&space));
        findings.set(FindingKind::DiskFull, "", replica.is_log_out_of_space().then_some(""));
        let restriction = self.restriction().filter(|_| replica.has_quorum());
        findings.set(FindingKind::ServiceRestricted, "", restriction);
        let days = self.disk_days_left().filter(|days| *days < DAYS_LEFT_MIN && !is_released);
        let forecast = days.map(|days| match days {
            0 => "the audit log fills it within a day".to_owned(),
            days => format!("the audit log fills it within {} days", days + 1),
        });
        findings.set(FindingKind::DiskFilling, "", forecast);
    }

    /// The whole days until the audit log fills the disk. `None` also while the archive bounds the log.
    pub(crate) fn disk_days_left(&self) -> Option<u32> {
        self.replica.disk_days_left().filter(|_| !self.is_log_bounded.load(Ordering::Relaxed))
    }

    /// The reason, while the service is restricted.
    pub(crate) fn restriction(&self) -> Option<String> {
        match self.replica.full_voters().as_slice() {
            [] => None,
            [name] => Some(format!("the disk of {name} is full")),
            names => Some(format!("the disks of {} are full", names.join(", "))),
        }
    }
}
