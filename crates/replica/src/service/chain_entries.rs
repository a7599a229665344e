//! Serves `FetchChainEntries` and `GetSegmentStart`: parts of the audit log for a peer.
//!
//! The audit log is a hash chain, and a snapshot contains only the end of the chain. So a peer that
//! receives a snapshot fetches the missing *chain entries* with these calls.

use std::sync::Arc;

use conclave_proto::audit::ChainEntry;
use conclave_proto::peer::FetchChainEntriesResponse;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;

use crate::audit_log::{AuditLogError, ChainPosition};
use crate::core::Core;
use crate::history::stop_if_damaged;

/// The size at which a response is closed.
const RESPONSE_BYTES: usize = 1 << 20;

/// Sends the chain entries `first..end`, unless the receiver goes away.
pub(super) fn send_chain_entries(
    core: &Arc<Core>,
    mut first: u64,
    end: u64,
    responses: &mpsc::Sender<Result<FetchChainEntriesResponse, Status>>,
) {
    while first < end {
        let read = match core.applied.chain_entries(first, end) {
            // Without saved boundaries, this node cannot verify old entries until its scrub of the
            // files has ended. Send the entries unverified, because the peer verifies the chain
            // too.
            Err(AuditLogError::Unchecked) => {
                let plan = core.applied.audit_log().plan(first, end);
                plan.and_then(|reading| reading.run())
            }
            verified => verified,
        };
        let entries = match read {
            Ok(entries) => entries,
            Err(error) => {
                let _ = responses.blocking_send(Err(refusal(core, &error)));
                return;
            }
        };
        first += entries.len() as u64;
        for entries in split_into_responses(entries) {
            if responses.blocking_send(Ok(FetchChainEntriesResponse { entries })).is_err() {
                return;
            }
        }
    }
}

/// The chain before the first entry of the segment `number`. Blocks.
pub(super) fn segment_start(core: &Arc<Core>, number: u64) -> Result<ChainPosition, Status> {
    let absent = || Status::out_of_range("this node does not have the segment");
    let first = core.applied.audit_log().first_entry_of(number).ok_or_else(absent)?;
    let known = || core.applied.audit_log().boundary(number);
    if known().is_none() {
        core.applied.verify_files(first, first + 1).map_err(|error| refusal(core, &error))?;
    }
    known().ok_or_else(absent)
}

fn refusal(core: &Arc<Core>, error: &AuditLogError) -> Status {
    match error {
        AuditLogError::Absent { .. }
        | AuditLogError::Archived { .. }
        | AuditLogError::NotFetched { .. } => Status::out_of_range(error.to_string()),
        AuditLogError::Unchecked => Status::unavailable(error.to_string()),
        error => {
            stop_if_damaged(core, error);
            tracing::error!(%error, "cannot read audit entries for a peer: check this node's disk");
            Status::internal("this node cannot read its audit log")
        }
    }
}

fn split_into_responses(entries: Vec<ChainEntry>) -> Vec<Vec<ChainEntry>> {
    let mut responses = vec![Vec::new()];
    let mut bytes = 0;
    for entry in entries {
        bytes += entry.encoded_len();
        if bytes > RESPONSE_BYTES && responses.last().is_some_and(|last| !last.is_empty()) {
            responses.push(Vec::new());
            bytes = entry.encoded_len();
        }
        if let Some(last) = responses.last_mut() {
            last.push(entry);
        }
    }
    responses
}
