//! Reads consecutive entries as a *batch* of events.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::action::AuditAction;
use conclave_audit::event::{EventSource, Shape};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::{Hash, Origin};

use crate::audit::read::{audit_hash_at, export_entry, read_chain_entries};
use crate::audit::reader::PAGE_ENTRIES;
use crate::hosted::HostedDomain;

/// The action in the audit entry of a cursor's move.
pub(super) const SHIP_AUDIT: &str = AuditAction::ShipAudit.name();
/// The size of the largest batch.
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;

/// The sizes that a target takes.
#[derive(Clone, Copy)]
pub(super) struct SizeLimits {
    pub(super) event_bytes: usize,
    /// Only a batch of a single event can be larger.
    pub(super) batch_bytes: usize,
}

/// Consecutive entries as events.
pub(super) struct Batch {
    /// The index of the first event.
    pub(super) first: u64,
    /// The time in milliseconds since the Unix epoch, and the JSON text.
    pub(super) events: Vec<(u64, String)>,
    /// The size and the hash of the chain after the last event.
    pub(super) end: (u64, Hash),
    /// The index after the last entry that is not the move of a cursor, or 0.
    pub(super) cursor_needed: u64,
    bytes: usize,
    is_full: bool,
}

impl Batch {
    /// Reads as many of `entries` as fit.
    pub(super) async fn read(
        hosted: &Arc<HostedDomain>,
        cluster: &str,
        entries: Range<u64>,
        shape: Shape,
        limits: SizeLimits,
    ) -> Result<Self, RequestError> {
        let info = hosted.info().ok_or_else(|| unavailable("the domain is not initialized"))?;
        let origin = Origin::new(cluster, &info.name).map_err(unexpected)?;
        let source =
            EventSource { origin: origin.to_string(), account: info.account.clone(), shape };
        let first = entries.start;
        let hash = Hash::try_from(audit_hash_at(hosted, first).await?.as_slice());
        let end = (first, hash.map_err(unexpected)?);
        let mut batch =
            Self { first, events: Vec::new(), end, cursor_needed: 0, bytes: 0, is_full: false };
        while batch.end.0 < entries.end && !batch.is_full {
            let next = batch.end.0;
            let page =
                read_chain_entries(hosted, next, entries.end.min(next + PAGE_ENTRIES)).await?;
            let (hosted, source) = (Arc::clone(hosted), source.clone());
            // A backlog must not occupy the threads that serve requests.
            let encode = move || {
                for chain_entry in &page {
                    let exported = export_entry(&hosted, chain_entry)?;
                    let decrypted = DecryptedEntry::try_from(&exported).map_err(unexpected)?;
                    batch.push(&source, &decrypted, limits);
                    if batch.is_full {
                        break;
                    }
                }
                Ok::<_, RequestError>(batch)
            };
            batch = tokio::task::spawn_blocking(encode).await.map_err(unexpected)??;
        }
        Ok(batch)
    }

    fn push(&mut self, source: &EventSource, decrypted: &DecryptedEntry, limits: SizeLimits) {
        let event = source.encode_within(decrypted, &self.end.1, limits.event_bytes);
        self.is_full = !self.events.is_empty() && self.bytes + event.len() > limits.batch_bytes;
        if self.is_full {
            return;
        }
        self.bytes += event.len();
        self.events.push((decrypted.data.time_ms, event));
        self.end = (decrypted.index + 1, decrypted.hash);
        if decrypted.entry.action != SHIP_AUDIT {
            self.cursor_needed = self.end.0;
        }
    }
}

/// Names the largest event, because a receiver refuses a large event without giving a reason.
impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sizes = self.events.iter().map(|(_, event)| event.len());
        let (bytes, index) = sizes.zip(self.first..).max().unwrap_or_default();
        let (first, last) = (self.first, self.end.0.saturating_sub(1));
        write!(
            f,
            "entries {first} to {last}; the largest event is entry {index}, with {bytes} bytes"
        )
    }
}

fn unexpected(error: impl fmt::Display) -> RequestError {
    internal(error.to_string())
}
