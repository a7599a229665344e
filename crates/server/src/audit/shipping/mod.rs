//! Ships the audit log to the configured targets, at least once and in order.
//!
//! The open leader sends a batch of events, waits for the target's acknowledgement, and then moves
//! the target's replicated *cursor*. A new leader continues at the cursor, so a target may get the
//! last events twice.
//!
//! A move of a cursor adds an audit entry, which must be shipped too. So a cursor moves only past
//! at least one entry of another action, and an idle domain comes to rest.

mod files;
mod syslog;

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::event::EventSource;
use conclave_audit::export::DecryptedEntry;
use conclave_audit::{Hash, Origin};
use conclave_proto::audit::AuditCursor;
use conclave_store::{View, Write};
use prost::Message;
use tracing::{info, warn};

use self::files::RotatedFiles;
use self::syslog::SyslogSender;
use crate::audit::cursors::{cursor_record, read_cursor};
use crate::audit::read::{audit_hash_at, export_entry, read_chain_entries};
use crate::config::audit::Destination;
use crate::error::{RequestError, internal, unavailable};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::tasks::Tasks;

/// The action in the audit entry of a cursor's move.
const SHIP_AUDIT: &str = "ShipAudit";
/// The longest delay of an event while the target keeps up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure grows, because a receiver may store each batch without acknowledging.
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The shortest time between two moves of a cursor. Limits the entries that shipping adds.
const CURSOR_INTERVAL: Duration = Duration::from_secs(5);
/// The number of chain entries per disk read.
const PAGE_ENTRIES: u64 = 256;
/// A batch gets no further page at this size.
const BATCH_BYTES: usize = 4 << 20;

/// Starts a task for each target.
pub(crate) fn start_shipping(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    for (number, target) in node.config.audit.targets.iter().enumerate() {
        let name = format!("shipping to {}", target.name);
        tasks.keep_running(&name, (Arc::clone(node), Arc::clone(hosted), number), run_shipper);
    }
}

async fn run_shipper((node, hosted, number): (Arc<Node>, Arc<HostedDomain>, usize)) {
    let target = &node.config.audit.targets[number];
    let sink = match &target.destination {
        Destination::Files(settings) => {
            Sink::Files(RotatedFiles::new(settings.clone(), &target.name, &node.name))
        }
        Destination::Syslog(settings) => {
            Sink::Syslog(SyslogSender::new(settings.clone(), &node.name))
        }
    };
    let shipper = Shipper {
        target: target.name.clone(),
        cluster: node.cluster.to_string(),
        sink,
        acknowledged: (0, Hash::default()),
        cursor_needed: 0,
        cursor_due: Instant::now(),
        last_error: String::new(),
    };
    shipper.run(hosted).await;
}

enum Sink {
    Files(RotatedFiles),
    Syslog(SyslogSender),
}

/// Ships to one target.
struct Shipper {
    target: String,
    cluster: String,
    sink: Sink,
    /// The size and the hash of the chain that the target has acknowledged to this process.
    acknowledged: (u64, Hash),
    /// The index after the last acknowledged entry that is not the move of a cursor.
    cursor_needed: u64,
    cursor_due: Instant,
    last_error: String,
}

/// Consecutive entries as events.
struct Batch {
    /// The time in milliseconds since the Unix epoch, and the JSON text.
    events: Vec<(u64, String)>,
    bytes: usize,
    /// The size and the hash of the chain after the last event.
    end: (u64, Hash),
    /// Like [`Shipper::cursor_needed`].
    cursor_needed: u64,
}

impl Shipper {
    async fn run(mut self, hosted: Arc<HostedDomain>) {
        loop {
            let status = hosted.replica.status();
            let is_leader = hosted.is_open()
                && hosted.replica.has_quorum()
                && status.leader == Some(status.raft_id);
            let shipped = if is_leader { self.ship(&hosted).await } else { Ok(false) };
            let pause = match shipped {
                Ok(has_backlog) => {
                    let had_failed = hosted.shipping_failures.lock().remove(&self.target).is_some();
                    if had_failed && is_leader {
                        info!(name = self.target, "shipping of the audit log continues");
                    }
                    if has_backlog { Duration::ZERO } else { POLL_INTERVAL }
                }
                Err(error) => {
                    let failing = self.record_failure(&hosted, &error);
                    (failing / 8).clamp(RETRY_INTERVAL_MIN, RETRY_INTERVAL_MAX)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Logs a failure unless the previous attempt had the same reason. Returns how long the attempts
    /// have failed.
    fn record_failure(&mut self, hosted: &HostedDomain, error: &RequestError) -> Duration {
        let (name, mut failures) = (&self.target, hosted.shipping_failures.lock());
        if !failures.contains_key(name) || self.last_error != error.message {
            let reason = &error.message;
            warn!(name, reason, "cannot ship the audit log, trying again; no entry is lost");
            self.last_error.clone_from(reason);
        }
        failures.entry(name.clone()).or_insert_with(Instant::now).elapsed()
    }

    /// Ships one batch. Returns whether further entries were waiting.
    async fn ship(&mut self, hosted: &Arc<HostedDomain>) -> Result<bool, RequestError> {
        let cursor = read_cursor(&hosted.replica.view(), &cursor_record(&self.target))?;
        let cursor = cursor.map_or(0, |cursor| cursor.next);
        let first = cursor.max(self.acknowledged.0).max(hosted.audit_start()?.head.size);
        let size = hosted.replica.view().state().head().size;
        let mut sent = Ok(());
        if first < size {
            let batch = self.read_batch(hosted, first, size).await?;
            sent = match &mut self.sink {
                Sink::Files(files) => files.append(first, &batch.events).await,
                Sink::Syslog(syslog) => syslog.send(&batch.events).await,
            };
            if sent.is_ok() {
                (self.acknowledged, self.cursor_needed) = (batch.end, batch.cursor_needed);
            }
        }
        if self.cursor_needed > cursor && Instant::now() >= self.cursor_due {
            self.cursor_due = Instant::now() + CURSOR_INTERVAL;
            self.move_cursor(hosted).await?;
        }
        sent.map_err(|error| unavailable(error.to_string()))?;
        Ok(first < size && self.acknowledged.0 < size)
    }

    async fn read_batch(
        &self,
        hosted: &Arc<HostedDomain>,
        first: u64,
        size: u64,
    ) -> Result<Batch, RequestError> {
        let info = hosted.info().ok_or_else(|| unavailable("the domain is not initialized"))?;
        let origin = Origin::new(&self.cluster, &info.name).map_err(unexpected)?;
        let source = EventSource { origin: origin.to_string(), account: info.account.clone() };
        let hash = Hash::try_from(audit_hash_at(hosted, first).await?.as_slice());
        let end = (first, hash.map_err(unexpected)?);
        let mut batch =
            Batch { events: Vec::new(), bytes: 0, end, cursor_needed: self.cursor_needed };
        while batch.end.0 < size && batch.bytes < BATCH_BYTES {
            let next = batch.end.0;
            let page = read_chain_entries(hosted, next, size.min(next + PAGE_ENTRIES)).await?;
            let (hosted, source) = (Arc::clone(hosted), source.clone());
            // A backlog must not occupy the threads that serve requests.
            let encode = move || {
                for chain_entry in &page {
                    let exported = export_entry(&hosted, chain_entry)?;
                    batch.push(&source, &DecryptedEntry::try_from(&exported).map_err(unexpected)?);
                }
                Ok::<_, RequestError>(batch)
            };
            batch = tokio::task::spawn_blocking(encode).await.map_err(unexpected)??;
        }
        Ok(batch)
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

impl Batch {
    fn push(&mut self, source: &EventSource, decrypted: &DecryptedEntry) {
        let event = source.encode(decrypted, &self.end.1);
        self.bytes += event.len();
        self.events.push((decrypted.data.time_ms, event));
        self.end = (decrypted.index + 1, decrypted.hash);
        if decrypted.entry.action != SHIP_AUDIT {
            self.cursor_needed = self.end.0;
        }
    }
}

fn unexpected(error: impl std::fmt::Display) -> RequestError {
    internal(error.to_string())
}
