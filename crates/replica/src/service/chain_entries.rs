//! Serves `FetchChainEntries`: streams a range of the audit log to a peer.
//!
//! The audit log is a hash chain, and a snapshot contains only the end of the chain. So a peer that
//! receives a snapshot fetches the missing *chain entries* with this call.

use std::sync::Arc;

use conclave_proto::audit::ChainEntry;
use conclave_proto::peer::FetchChainEntriesResponse;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;

use crate::audit_log::AuditLogError;
use crate::core::Core;
use crate::startup_check::stop_if_damaged;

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
            // After a start, this node cannot verify old entries until its background check of the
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
                let status = match error {
                    AuditLogError::Absent { .. } | AuditLogError::Archived { .. } => {
                        Status::out_of_range(error.to_string())
                    }
                    error => {
                        stop_if_damaged(core, &error);
                        tracing::error!(%error, "cannot read audit entries for a peer: check this node's disk");
                        Status::internal("this node cannot read its audit log")
                    }
                };
                let _ = responses.blocking_send(Err(status));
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
