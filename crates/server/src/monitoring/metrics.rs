//! The metrics of a node.
//!
//! To add a metric, call `counter`, `gauge` or a function of `families`, and add a row to the table
//! in `docs/reference/metrics.md`. A test compares the table with a real scrape.

use std::sync::atomic::Ordering;

use conclave_proto::v1::{FindingKind, QuotaUse};
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_transport::{Certificates, ListenerCounters};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::execute::accounts::list_quotas;
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::monitoring::audit_metrics::register_audit;
use crate::monitoring::calendar::register_calendar;
use crate::monitoring::families::{gauges, label, optional_gauge};
use crate::monitoring::issuers::register_issuers;
use crate::monitoring::links::register_links;
use crate::monitoring::load::{register_load, register_process};
use crate::monitoring::old_names::with_old_name;
use crate::monitoring::placement::register_placement;
use crate::monitoring::restart_readiness::register_restart_readiness;
use crate::monitoring::standby::register_standby;
use crate::node::Node;
use crate::tasks::PANICS;

/// Builds a new registry for each scrape, so no gauge needs updates in between.
pub(super) fn collect_metrics(node: &Node) -> Registry {
    let mut registry = Registry::with_prefix("conclave");
    register_listener(&mut registry, "api", &node.listeners.api);
    register_listener(&mut registry, "sigv4", &node.listeners.sigv4);
    register_listener(&mut registry, "xks", &node.listeners.xks);
    register_listener(&mut registry, "peer", &node.listeners.peer);
    let requests = &node.request_counters;
    for (name, help, value) in [
        ("operations_committed", "Operations whose audit entry was committed", &requests.committed),
        (
            "operations_refused",
            "Operations that were denied or refused, and audited",
            &requests.refused,
        ),
        ("operations_conflicted", "Decisions repeated because a guard failed", &requests.conflicts),
        (
            "operations_unavailable",
            "Requests that failed without a confirmed commit",
            &requests.unavailable,
        ),
        ("backup_failures", "Failed runs of this node's backup job", &requests.backups_failed),
        ("operations_throttled", "Requests over their principal's rate", &requests.throttled),
        (
            "operations_unauthenticated",
            "Requests without a valid signature, on the SigV4 and XKS listeners",
            &requests.unauthenticated,
        ),
        (
            "operations_outcome_unknown",
            "Requests whose outcome was not known in time",
            &requests.outcome_unknown,
        ),
    ] {
        counter(&mut registry, name, help, value.load(Ordering::Relaxed));
    }
    let alerts = requests.last_alerts_ms.lock().clone();
    gauges(
        &mut registry,
        "last_alert_timestamp_seconds",
        "When a policy of the account has last raised an alert at this node",
        alerts.iter().map(|(account, ms)| (label("account", account), ms / 1000)),
    );
    let false_proofs = node.credentials.false_proofs.load(Ordering::Relaxed);
    let help = "Connections on which a peer falsely claimed to be open";
    counter(&mut registry, "peer_false_proofs", help, false_proofs);
    register_certificates(&mut registry, &node.certificates);
    let log = &node.certificate_log;
    let help = "Calls and handshakes refused for their certificate, outside KMS decisions";
    counter(&mut registry, "certificates_refused", help, log.refusals.load(Ordering::Relaxed));
    let help = "Client certificates that are in use and near their end";
    optional_gauge(&mut registry, "client_expiring_certificates", help, log.expiring());
    register_process(&mut registry, node);
    register_memory(&mut registry);
    register_findings(&mut registry, node);
    let has_quorum = node.hosted().is_some_and(|hosted| hosted.replica.has_quorum());
    for (name, help, value) in [
        (
            "ready",
            "1 if this node serves clients, as /readyz says",
            node.not_ready_reason().is_none(),
        ),
        ("quorum", "1 if this node reaches a leader with a majority of the voters", has_quorum),
    ] {
        gauge(&mut registry, name, help, value.into(), Unit::Other("bool".to_owned()));
    }
    if let Some(hosted) = node.hosted() {
        register_placement(&mut registry, &hosted);
        register_load(&mut registry, &hosted);
        register_restart_readiness(&mut registry, &hosted, &node.config);
        register_replica(&mut registry, &hosted, has_quorum);
        register_standby(&mut registry, &hosted);
        register_links(&mut registry, node);
        register_issuers(&mut registry, &hosted);
        register_quotas(&mut registry, &list_quotas(node, None));
        register_calendar(&mut registry, node, &hosted);
        register_domain_keys(&mut registry, &hosted);
        register_audit(&mut registry, node, &hosted);
    }
    registry
}

fn register_replica(registry: &mut Registry, hosted: &HostedDomain, has_quorum: bool) {
    for (name, value) in hosted.replica.counters().each() {
        counter(registry, &format!("replica_{name}"), "Counted by the replica", value);
    }
    let status = hosted.replica.status();
    optional_gauge(
        registry,
        "spare_voters",
        "Active voters beyond a majority",
        status.spare_voters,
    );
    let is_leader = has_quorum && status.leader == Some(status.raft_id);
    for (name, help, value, unit) in [
        ("raft_term", "Raft term", status.term, "terms"),
        ("raft_applied", "Last applied log entry", status.applied_index, "entries"),
        ("raft_last", "Last log entry", status.last_log_index.unwrap_or_default(), "entries"),
        ("audit_size", "Entries in the audit log", status.audit_size, "entries"),
        ("open", "1 if this node is open", hosted.is_open().into(), "bool"),
        ("leader", "1 if this node leads", is_leader.into(), "bool"),
    ] {
        let unit = Unit::Other(unit.to_owned());
        gauge(registry, name, help, i64::try_from(value).unwrap_or(i64::MAX), unit);
    }
}

/// Only the leader counts and reports the records to re-encrypt.
fn register_domain_keys(registry: &mut Registry, hosted: &HostedDomain) {
    let epochs = DomainKeyEpochs::read(&hosted.replica.view()).or_omit();
    let Some(epochs) = epochs else { return };
    let keys = Unit::Other("keys".to_owned());
    let older = i64::try_from(epochs.older.len()).unwrap_or(i64::MAX);
    gauge(registry, "domain_key", "The domain key in use", epochs.current.into(), keys.clone());
    gauge(registry, "domain_keys_older", "Older domain keys that are not retired", older, keys);
    let left = hosted.reencryption.left(epochs.current);
    for name in with_old_name("records_to_reencrypt_records") {
        optional_gauge(registry, name, "Records under older domain keys", left);
    }
}

fn register_quotas(registry: &mut Registry, quotas: &[QuotaUse]) {
    let labels =
        |it: &QuotaUse| [label("account", &it.account), label("quota", &it.quota)].concat();
    gauges(
        registry,
        "quota_used_records",
        "Keys, principals or roles of an account",
        quotas.iter().map(|it| (labels(it), it.used)),
    );
    gauges(
        registry,
        "quota_max_records",
        "The most that the account may have",
        quotas.iter().map(|it| (labels(it), it.max)),
    );
}

fn register_findings(registry: &mut Registry, node: &Node) {
    let findings = node.findings.list();
    let count = |kind: FindingKind| {
        (label("kind", kind.code()), findings.iter().filter(|it| it.kind() == kind).count())
    };
    gauges(registry, "findings", "Problems that this node reports", FindingKind::all().map(count));
    counter(registry, "task_failures", "Background tasks that panicked", node.tasks.failures());
    let dropped = conclave_neighbour::stderr::health().lines_dropped;
    counter(registry, "log_lines_dropped", "Log lines that standard error did not take", dropped);
    counter(registry, "panics", "Panics in any task or thread", PANICS.load(Ordering::Relaxed));
}

/// Secrets are unlocked if the limit on locked memory was reached.
fn register_memory(registry: &mut Registry) {
    let usage = conclave_memory::usage();
    for (name, help, value, unit) in [
        ("secret_memory", "Memory locked for secrets", usage.mapped, "bytes"),
        ("secrets", "Secrets in memory", usage.secrets, "values"),
        ("secrets_unlocked", "Secrets in memory that is not locked", usage.on_heap, "values"),
    ] {
        let unit = Unit::Other(unit.to_owned());
        gauge(registry, name, help, i64::try_from(value).unwrap_or(i64::MAX), unit);
    }
}

fn register_certificates(registry: &mut Registry, certificates: &Certificates) {
    let active = certificates.active();
    let material = &active.material;
    let (own, issuers) = (material.expiry(), material.issuer_expiry());
    for (name, help, value) in [
        ("certificate_expiry", "When this node's certificate expires", own.not_after),
        ("certificate_renew_after", "When the renewal of that certificate is due", own.renew_after),
        ("ca_expiry", "When the first CA in this node's chain expires", issuers.not_after),
        ("ca_renew_after", "When the renewal of a CA in that chain is due", issuers.renew_after),
    ] {
        gauge(registry, name, help, value, Unit::Seconds);
    }
    gauge(
        registry,
        "trusted_ca",
        "Trusted CA certificates",
        i64::try_from(material.ca_count()).unwrap_or(i64::MAX),
        Unit::Other("certificates".to_owned()),
    );
    let (replaced, refused) = (certificates.replaced(), certificates.refused());
    counter(registry, "tls_files_replaced", "Successful reloads of the TLS files", replaced);
    counter(registry, "tls_files_refused", "TLS files refused while running", refused);
}

fn register_listener(registry: &mut Registry, name: &str, counters: &ListenerCounters) {
    for (metric, help, value) in [
        ("connections_accepted", "Connections accepted", &counters.accepted),
        ("connections_rejected", "Connections closed at once, over a quota", &counters.rejected),
        (
            "connections_timed_out",
            "Connections closed because the peer was too slow",
            &counters.timed_out,
        ),
        (
            "connections_certificate_expired",
            "Connections closed because their certificate expired or its CA was replaced",
            &counters.certificate_expired,
        ),
        ("handshake_failures", "TLS handshakes that failed", &counters.handshake_failures),
        ("requests_read", "Requests read", &counters.requests_read),
    ] {
        counter(registry, &format!("{name}_{metric}"), help, value.load(Ordering::Relaxed));
    }
    let open = i64::try_from(counters.open.load(Ordering::Relaxed)).unwrap_or(i64::MAX);
    let unit = Unit::Other("connections".to_owned());
    gauge(registry, &format!("{name}_open"), "Authenticated connections", open, unit);
}

fn counter(registry: &mut Registry, name: &str, help: &str, value: u64) {
    for name in with_old_name(name) {
        registry.register(name, help, ConstCounter::new(value));
    }
}

fn gauge(registry: &mut Registry, name: &str, help: &str, value: i64, unit: Unit) {
    for name in with_old_name(name) {
        registry.register_with_unit(name, help, unit.clone(), ConstGauge::new(value));
    }
}
