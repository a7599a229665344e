//! The ends of the certificates in a node's files, for the calendar. Reads no file.

use conclave_kms::calendar::{list_end_dates, to_end_date};
use conclave_pki::Lifetime;
use conclave_proto::v1::{EndDate, EndDateKind};
use futures::FutureExt;

use super::Node;

impl Node {
    /// The dates for the node's status and its metric.
    pub(crate) fn end_dates(&self) -> Vec<EndDate> {
        let Self { certificates, certificate_log: log, links, .. } = self;
        let active = certificates.active();
        let mut dates = list_end_dates(&active.material);
        let mut configured = log.configured.lock();
        // A reload holds the configured files while it waits for their mount.
        if let Some(Ok(identity)) = certificates.configured_identity().now_or_never() {
            *configured = Some(identity);
        }
        if let Some(identity) = configured.as_ref().filter(|it| *it != active.material.identity()) {
            let lifetime = Lifetime { start: identity.not_before(), end: identity.not_after() };
            dates.push(to_end_date(EndDateKind::Configured, lifetime));
        }
        let xks_lifetime = *log.xks_lifetime.lock();
        dates.extend(xks_lifetime.map(|lifetime| to_end_date(EndDateKind::Xks, lifetime)));
        for (link, health) in links.health() {
            let date = health.lifetime.map(|lifetime| to_end_date(EndDateKind::Link, lifetime));
            dates.extend(date.map(|date| EndDate { link, ..date }));
        }
        dates
    }
}
