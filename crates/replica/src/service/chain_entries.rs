//! Serves `FetchChainEntries`: streams a range of the audit log to a peer.

use std::sync::Arc;

use conclave_proto::audit::Step;
use conclave_proto::peer::FetchStepsResponse;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;

use crate::audit_log::SegmentsError;
use crate::core::Core;
use crate::startup_check::stop_if_damaged;

/// The size at which a response is closed.
const STEPS_BYTES: usize = 1 << 20;

/// Sends the chain entries `first..end`, unless the receiver goes away.
pub(super) fn read_steps(
    core: &Arc<Core>,
    mut first: u64,
    end: u64,
    answers: &mpsc::Sender<Result<FetchStepsResponse, Status>>,
) {
    while first < end {
        let read = match core.applied.steps(first, end) {
            // The peer verifies the chain too, and must not wait for the scrub.
            Err(SegmentsError::Unchecked) => {
                let plan = core.applied.segments().plan(first, end);
                plan.and_then(|reading| reading.run())
            }
            verified => verified,
        };
        let steps = match read {
            Ok(steps) => steps,
            Err(error) => {
                let status = match error {
                    SegmentsError::Absent { .. } => Status::out_of_range(error.to_string()),
                    error => {
                        stop_if_damaged(core, &error);
                        tracing::error!(%error, "cannot read audit entries for a peer: check this node's disk");
                        Status::internal("this node cannot read its audit log")
                    }
                };
                let _ = answers.blocking_send(Err(status));
                return;
            }
        };
        first += steps.len() as u64;
        for steps in in_answers(steps) {
            if answers.blocking_send(Ok(FetchStepsResponse { steps })).is_err() {
                return;
            }
        }
    }
}

fn in_answers(steps: Vec<Step>) -> Vec<Vec<Step>> {
    let mut answers = vec![Vec::new()];
    let mut bytes = 0;
    for step in steps {
        bytes += step.encoded_len();
        if bytes > STEPS_BYTES && answers.last().is_some_and(|last| !last.is_empty()) {
            answers.push(Vec::new());
            bytes = step.encoded_len();
        }
        if let Some(last) = answers.last_mut() {
            last.push(step);
        }
    }
    answers
}
