//! The upkeep of the inventory. Every node commits the uses that no transaction has recorded. The
//! leader also warns of client certificates near their end, counts the due rows of the calendar, and
//! deletes old entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, UNIX_EPOCH};

use conclave_api::error::{RequestError, internal};
use conclave_kms::calendar::{Facts, Records, RowKind, list_ends};
use conclave_kms::certificates::{find_expiring_certificates, read_certificates, read_issuing_ca};
use conclave_kms::end_dates::{
    describe_issuers, read_accounts, read_approvers, read_expiring_keys, read_principals,
};
use conclave_kms::{Caller, DecideError, Request, RequestContext};
use conclave_pki::Identity;
use conclave_proto::Feature;
use conclave_proto::v1::CertificateInfo;
use tracing::warn;

use crate::execute::decide::look_up_now;
use crate::execute::request::commit_request;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RECORD_INTERVAL: Duration = Duration::from_secs(5 * 60);
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY_AFTER: Duration = Duration::from_secs(20);
const SCAN_JOB: &str = "certificate expiry";
const PRUNE_JOB: &str = "certificate pruning";
/// A page holds up the applying of entries, so requests get this time between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn keep_inventory(node: Arc<Node>) {
    let (log, now) = (&node.certificate_log, Instant::now);
    let (mut record_due, mut scan_due, mut prune_due) = (now() + RECORD_INTERVAL, now(), now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let hosted = node.hosted().filter(|hosted| is_serving(hosted));
        if let Some(hosted) = hosted.as_ref().filter(|_| record_due <= now()) {
            let recorded = record_uses(&node, hosted).await;
            record_due = report(&node, "certificate uses", recorded, RECORD_INTERVAL);
        }
        let leads = |it: &Arc<HostedDomain>| it.replica.status().leader == Some(it.raft_id().0);
        let Some(hosted) = hosted.filter(leads) else {
            log.set_expiring(None);
            log.due_rows.lock().clear();
            node.findings.clear(FindingKind::CertificatesExpiring, "");
            node.findings.clear(FindingKind::JobFailing, SCAN_JOB);
            node.findings.clear(FindingKind::JobFailing, PRUNE_JOB);
            scan_due = now();
            continue;
        };
        if log.wants_scan.swap(false, Ordering::Relaxed) || scan_due <= now() {
            scan_due = report(&node, SCAN_JOB, scan(&node, &hosted).await, SCAN_INTERVAL);
        }
        // Under a wrong time, a valid certificate could lose its record, and with it a revocation.
        if prune_due <= now() && !hosted.replica.is_time_in_doubt() {
            prune_due = report(&node, PRUNE_JOB, prune(&node, &hosted).await, PRUNE_INTERVAL);
        }
    }
}

/// Brings the inventory up to date with this node's memory, before a request reads the inventory.
/// A failure leaves the uses to the loop.
pub(crate) async fn flush_uses(node: &Node) {
    if let Some(hosted) = node.hosted().filter(|hosted| is_serving(hosted)) {
        let _ = record_uses(node, &hosted).await;
    }
}

fn is_serving(hosted: &HostedDomain) -> bool {
    hosted.is_open()
        && hosted.replica.has_quorum()
        && hosted.replica.now_ms().is_some()
        && !hosted.awaits_recovery_txn()
        && Feature::Certificates.is_in(hosted.feature_level())
}

/// Returns the time of the job's next run.
fn report(node: &Node, job: &str, done: Result<(), RequestError>, interval: Duration) -> Instant {
    let failure = done.err().map(|error| error.message);
    if let Some(reason) = &failure {
        warn!(job, reason, "the upkeep of the certificate inventory has failed, trying again");
    }
    let pause = if failure.is_some() { RETRY_AFTER } else { interval };
    node.findings.set(FindingKind::JobFailing, job, failure);
    Instant::now() + pause
}

/// The uses that are not committed yet. They go back to the log after an error or a cancellation.
struct UnrecordedUses<'a>(&'a Node, Vec<Arc<Identity>>);

impl Drop for UnrecordedUses<'_> {
    fn drop(&mut self) {
        self.1.iter().for_each(|certificate| self.0.certificate_log.note_use(certificate));
    }
}

async fn record_uses(node: &Node, hosted: &HostedDomain) -> Result<(), RequestError> {
    let mut unrecorded = UnrecordedUses(node, node.certificate_log.take_uses());
    let mut left = unrecorded.1.clone();
    left.push(Arc::new(node.certificates.active().material.identity().clone()));
    while let Some(request) =
        look_up_now(hosted, |ctx| Request::record_certificate_uses(ctx, &mut left))?
    {
        commit(node, hosted, &request).await?;
        // Each batch comes off the end.
        unrecorded.1.truncate(left.len());
    }
    unrecorded.1.clear();
    Ok(())
}

type PageReader<T, M> =
    fn(&mut RequestContext<'_>, Option<&M>) -> Result<(Vec<T>, Option<M>), DecideError>;

/// Repeats `read_page` with the marker that it has returned, until there is none.
async fn read_pages<T, M>(
    hosted: &HostedDomain,
    read_page: PageReader<T, M>,
) -> Result<Vec<T>, RequestError> {
    let mut items = Vec::new();
    let mut after = None;
    loop {
        let (page, next) = look_up_now(hosted, |ctx| read_page(ctx, after.as_ref()))?;
        items.extend(page);
        after = next;
        if after.is_none() {
            return Ok(items);
        }
        tokio::time::sleep(PAGE_PAUSE).await;
    }
}

async fn scan(node: &Node, hosted: &HostedDomain) -> Result<(), RequestError> {
    let inventory = read_pages(hosted, read_certificates).await?;
    let now_ms = hosted.replica.now_ms().unwrap_or_else(|| hosted.replica.own_clock_ms());
    let expiring = find_expiring_certificates(&inventory, now_ms);
    // Every client can read a finding, so the text names no principal.
    let detail = expiring.first().map(|first| {
        let end = UNIX_EPOCH + Duration::from_millis(first.not_after_ms);
        let end = humantime::format_rfc3339_seconds(end);
        format!("{} in all; the first ends at {end}", expiring.len())
    });
    node.findings.set(FindingKind::CertificatesExpiring, "", detail);
    node.certificate_log.set_expiring(Some(expiring.len()));
    let due_rows = count_due_rows(hosted, inventory, now_ms).await?;
    *node.certificate_log.due_rows.lock() = due_rows;
    Ok(())
}

/// By the id of each account. Each node counts the issuing CA by itself.
async fn count_due_rows(
    hosted: &HostedDomain,
    inventory: Vec<CertificateInfo>,
    now_ms: u64,
) -> Result<BTreeMap<String, usize>, RequestError> {
    let principals = read_pages(hosted, read_principals).await?;
    let keys = read_pages(hosted, read_expiring_keys).await?;
    let accounts = read_pages(hosted, read_accounts).await?;
    let first = look_up_now(hosted, |ctx| Ok(ctx.domain.account.clone()))?;
    let mut counts = BTreeMap::from_iter(accounts.iter().map(|account| (account.id.clone(), 0)));
    let records = Records {
        ca: Some(look_up_now(hosted, read_issuing_ca)?),
        issuers: look_up_now(hosted, describe_issuers)?,
        approvers: look_up_now(hosted, read_approvers)?,
        inventory: Some(inventory),
        has_all_accounts: true,
        principals,
        accounts,
        keys,
    };
    let list = move || list_ends(&Facts { now_ms, records, ..Facts::default() });
    let rows = tokio::task::spawn_blocking(list).await;
    let rows = rows.map_err(|_| internal("the calendar cannot be listed"))?;
    for row in rows.into_iter().filter(|row| row.is_due(now_ms) && row.kind != RowKind::IssuingCa) {
        let account = if row.account.is_empty() { first.clone() } else { row.account };
        *counts.entry(account).or_default() += 1;
    }
    Ok(counts)
}

async fn prune(node: &Node, hosted: &HostedDomain) -> Result<(), RequestError> {
    let mut after = None;
    loop {
        if let Some(request) =
            look_up_now(hosted, |ctx| Request::prune_certificates(ctx, &mut after))?
        {
            commit(node, hosted, &request).await?;
        }
        if after.is_none() {
            return Ok(());
        }
        tokio::time::sleep(PAGE_PAUSE).await;
    }
}

async fn commit(node: &Node, hosted: &HostedDomain, request: &Request) -> Result<(), RequestError> {
    let (caller, counters) = (Caller::node(&hosted.name), &node.request_counters);
    let done = commit_request(hosted, counters, &caller, Duration::ZERO, request, None).await?;
    done.into_response(&hosted.domain_name()).map(drop)
}
