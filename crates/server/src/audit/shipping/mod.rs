//! Ships the audit log to the configured targets, at least once and in order.
//!
//! The open leader sends a batch of events, waits for the target's acknowledgement, and then moves
//! the target's replicated *cursor*. A new leader continues at the cursor, so a target may get the
//! last events twice.
//!
//! A move of a cursor adds an audit entry, which must be shipped too. So a cursor moves only past
//! at least one entry of another action, and an idle domain comes to rest.

mod batch;
mod files;
mod stall;
mod syslog;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_audit::Hash;
use conclave_audit::event::Shape;
use conclave_proto::audit::AuditCursor;
use conclave_store::{View, Write};
use prost::Message;
use tokio::sync::watch;
use tracing::{info, warn};

use self::batch::{BATCH_BYTES_MAX, Batch, SHIP_AUDIT, SizeLimits};
use self::files::RotatedFiles;
use self::stall::StallWatcher;
use self::syslog::SyslogSender;
use crate::audit::cursors::{cursor_record, read_cursor};
use crate::config::audit::{Destination, ShippingTarget};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::tasks::Tasks;

/// The longest delay of an event while the target keeps up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure grows, because a receiver may store each batch without acknowledging.
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The shortest time between two moves of a cursor. Limits the entries that shipping adds.
const CURSOR_INTERVAL: Duration = Duration::from_secs(5);

/// Starts two tasks for each target: one ships, and one watches the cursor.
pub(crate) fn start_shipping(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    for target in &node.config.audit.targets {
        let (failures, last_failure) = watch::channel(String::new());
        let context = (DomainHost::new(node, hosted), target.clone(), failures);
        let name = format!("shipping to {}", target.name);
        tasks.keep_running(&name, context, run_shipper);
        let watcher = StallWatcher {
            hosted: Arc::clone(hosted),
            findings: node.findings.clone(),
            target: target.name.clone(),
            last_failure,
        };
        tasks.keep_running(&format!("watching {name}"), watcher, StallWatcher::run);
    }
}

async fn run_shipper((host, target, failures): ShipperContext) {
    Shipper::new(&host.node, target, failures).run(&host.hosted).await;
}

type ShipperContext = (DomainHost, ShippingTarget, watch::Sender<String>);

enum Sink {
    Files(RotatedFiles),
    Syslog(SyslogSender),
}

/// Ships to one target.
struct Shipper {
    target: String,
    cluster: String,
    sink: Sink,
    event_bytes_max: usize,
    shape: Shape,
    /// The size and the hash of the chain that the target has acknowledged to this process.
    acknowledged: (u64, Hash),
    /// Acknowledged entries that the target may have lost since.
    repeated: Range<u64>,
    /// The index after the last acknowledged entry that is not the move of a cursor.
    cursor_needed: u64,
    cursor_due: Instant,
    logged_reason: String,
    /// Tells the [`StallWatcher`] the cause of each failure.
    failures: watch::Sender<String>,
}

/// A failed attempt.
struct Failure {
    reason: String,
    /// Describes the batch that the target has not taken.
    batch: Option<String>,
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        Self { reason: error.message, batch: None }
    }
}

impl Shipper {
    fn new(node: &Node, target: ShippingTarget, failures: watch::Sender<String>) -> Self {
        let sink = match target.destination {
            Destination::Files(settings) => {
                Sink::Files(RotatedFiles::new(settings, &target.name, &node.name))
            }
            Destination::Syslog(settings) => Sink::Syslog(SyslogSender::new(settings, &node.name)),
        };
        Self {
            target: target.name,
            cluster: node.cluster.to_string(),
            sink,
            event_bytes_max: target.event_bytes_max,
            shape: target.shape,
            acknowledged: (0, Hash::default()),
            repeated: 0..0,
            cursor_needed: 0,
            cursor_due: Instant::now(),
            logged_reason: String::new(),
            failures,
        }
    }

    async fn run(mut self, hosted: &Arc<HostedDomain>) {
        if let Sink::Files(files) = &self.sink {
            files.note_mount().await;
        }
        loop {
            let status = hosted.replica.status();
            let is_leader = hosted.is_open()
                && hosted.replica.has_quorum()
                && status.leader == Some(status.raft_id);
            let shipped = if is_leader { self.ship(hosted).await } else { Ok(false) };
            let pause = match shipped {
                Ok(has_backlog) => {
                    let had_failed = hosted.shipping_failures.lock().remove(&self.target).is_some();
                    if had_failed && is_leader {
                        info!(name = self.target, "shipping of the audit log continues");
                    }
                    if has_backlog { Duration::ZERO } else { POLL_INTERVAL }
                }
                Err(failure) => {
                    let failing = self.record_failure(hosted, failure);
                    (failing / 8).clamp(RETRY_INTERVAL_MIN, RETRY_INTERVAL_MAX)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Logs a failure unless the previous attempt had the same reason. Returns how long the attempts
    /// have failed.
    fn record_failure(&mut self, hosted: &HostedDomain, failure: Failure) -> Duration {
        let Failure { reason, batch } = failure;
        let in_brackets = batch.as_ref().map(|batch| format!(" ({batch})")).unwrap_or_default();
        self.failures.send_replace(format!("{reason}{in_brackets}"));
        let (name, mut failures) = (&self.target, hosted.shipping_failures.lock());
        if !failures.contains_key(name) || self.logged_reason != reason {
            warn!(name, reason, batch, "cannot ship the audit log, trying again; no entry is lost");
            self.logged_reason = reason;
        }
        failures.entry(name.clone()).or_insert_with(Instant::now).elapsed()
    }

    /// Ships one batch. Returns whether further entries were waiting.
    async fn ship(&mut self, hosted: &Arc<HostedDomain>) -> Result<bool, Failure> {
        let kept_from = hosted.audit_start()?.head.size;
        self.repeat_endangered(hosted, kept_from).await?;
        let cursor = read_cursor(&hosted.replica.view(), &cursor_record(&self.target))?;
        let cursor = cursor.map_or(0, |cursor| cursor.next);
        let first = cursor.max(self.acknowledged.0).max(kept_from);
        let size = hosted.replica.view().state().head().size;
        let mut sent = Ok(());
        if first < size {
            sent = self.send(hosted, first..size).await.map(|batch| {
                self.acknowledged = batch.end;
                self.cursor_needed = self.cursor_needed.max(batch.cursor_needed);
            });
        }
        if self.cursor_needed > cursor && Instant::now() >= self.cursor_due {
            self.cursor_due = Instant::now() + CURSOR_INTERVAL;
            self.move_cursor(hosted).await?;
        }
        sent?;
        Ok(first < size && self.acknowledged.0 < size)
    }

    /// Writes the last events of a file again, after another program has taken the file away.
    async fn repeat_endangered(
        &mut self,
        hosted: &Arc<HostedDomain>,
        kept_from: u64,
    ) -> Result<(), Failure> {
        if let Sink::Files(files) = &mut self.sink
            && self.repeated.is_empty()
        {
            let endangered = files.take_endangered(Instant::now()).await;
            self.repeated =
                endangered.map_err(|error| Failure { reason: error.to_string(), batch: None })?;
        }
        self.repeated.start = self.repeated.start.max(kept_from);
        while !self.repeated.is_empty() {
            self.repeated.start = self.send(hosted, self.repeated.clone()).await?.end.0;
        }
        Ok(())
    }

    /// Sends the first batch of `entries`, and waits for the acknowledgement.
    async fn send(
        &mut self,
        hosted: &Arc<HostedDomain>,
        entries: Range<u64>,
    ) -> Result<Batch, Failure> {
        let batch_bytes = match &self.sink {
            Sink::Files(_) => BATCH_BYTES_MAX,
            Sink::Syslog(syslog) => syslog.batch_bytes_max(),
        };
        let limits = SizeLimits { event_bytes: self.event_bytes_max, batch_bytes };
        let batch = Batch::read(hosted, &self.cluster, entries, self.shape, limits).await?;
        let sent = match &mut self.sink {
            Sink::Files(files) => files.append(batch.first, &batch.events).await,
            Sink::Syslog(syslog) => syslog.send(&batch.events).await,
        };
        match sent {
            Ok(()) => Ok(batch),
            Err(error) => {
                Err(Failure { reason: error.to_string(), batch: Some(batch.to_string()) })
            }
        }
    }

    /// Commits the acknowledged position, unless another leader has moved the cursor further.
    async fn move_cursor(&self, hosted: &HostedDomain) -> Result<(), RequestError> {
        let (record, (next, hash)) = (cursor_record(&self.target), self.acknowledged);
        let (cursor, guard) = {
            let view = hosted.replica.view();
            (read_cursor(&view, &record)?.unwrap_or_default(), view.guard(&record))
        };
        if cursor.next >= next {
            return Ok(());
        }
        let event = SystemEvent {
            action: SHIP_AUDIT,
            resources: vec![format!("audit-target/{}", self.target)],
            parameters: vec![("next", next.to_string())],
            ..SystemEvent::default()
        };
        let moved =
            AuditCursor { target: self.target.clone(), next, hash: hash.to_vec(), ..cursor };
        let writes = [Write::put(record, moved.encode_to_vec())];
        commit_event_without_retry(hosted, &event, &writes, [(record, guard)].into()).await?;
        Ok(())
    }
}
