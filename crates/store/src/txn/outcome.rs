//! The outcome of a transaction (txn), and its wire encoding.
//!
//! A node decides a request against possibly stale state, and proposes a txn with *guards*:
//! preconditions that state what the decision read. `State::apply` computes the outcome for the
//! *proposer*, the task that sent the txn. A *revision* is the position of a committed txn in the
//! Raft log.

use std::sync::Arc;

use conclave_proto::store as proto;
pub use conclave_proto::store::Rejection;

use crate::limits::MAX_RESPONSE_BYTES;
use crate::{ChildSet, CounterId, FailedGuard, LogIndex, RecordId, Revision, TxnId};

/// The result of applying a txn. A resent txn gets the original outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The txn took effect.
    Committed(Revision),
    /// The txn had no effect, because the decision is out of date.
    Conflict {
        /// Decide again after applying this log entry.
        log_index: LogIndex,
        /// The first failed guard. `None`: the time of the decision was too far from the cluster
        /// time at which the txn was applied.
        on: Option<FailedGuard>,
    },
    /// The txn had no effect, because an earlier txn committed with the same idempotency key.
    AlreadyApplied {
        /// The revision of the earlier txn.
        revision: Revision,
        /// The encrypted response of the earlier txn.
        response: Arc<[u8]>,
    },
    /// The txn had no effect, and resending will not help.
    Rejected(Rejection),
}

impl Outcome {
    /// Encodes the outcome for the proposer of `txn`.
    pub fn to_proto(&self, txn: TxnId) -> proto::Outcome {
        use proto::outcome::Result;
        let result = match self {
            Outcome::Committed(revision) => Result::Committed((*revision).into()),
            Outcome::Conflict { log_index, on } => {
                Result::Conflict(conflict_to_proto(*log_index, *on))
            }
            Outcome::AlreadyApplied { revision, response } => {
                Result::AlreadyApplied(proto::AlreadyApplied {
                    revision: Some((*revision).into()),
                    response: response.to_vec(),
                })
            }
            Outcome::Rejected(rejection) => Result::Rejected(*rejection as u32),
        };
        proto::Outcome { session: txn.session, sequence: txn.sequence, result: Some(result) }
    }

    /// The inverse of [`Outcome::to_proto`].
    pub fn from_proto(message: &proto::Outcome) -> Result<(TxnId, Outcome), OutcomeError> {
        use proto::outcome::Result;
        let outcome = match message.result.as_ref().ok_or(OutcomeError::Empty)? {
            Result::Committed(revision) => Outcome::Committed((*revision).into()),
            Result::Conflict(conflict) => Outcome::Conflict {
                log_index: LogIndex(conflict.log_index),
                on: parse_failed_guard(conflict)?,
            },
            Result::AlreadyApplied(known) => {
                if known.response.len() > MAX_RESPONSE_BYTES {
                    return Err(OutcomeError::ResponseTooLong { bytes: known.response.len() });
                }
                Outcome::AlreadyApplied {
                    revision: known.revision.ok_or(OutcomeError::Empty)?.into(),
                    response: known.response.as_slice().into(),
                }
            }
            Result::Rejected(code) => match i32::try_from(*code).map(Rejection::try_from) {
                Ok(Ok(rejection)) if rejection != Rejection::Unspecified => {
                    Outcome::Rejected(rejection)
                }
                _ => return Err(OutcomeError::UnknownRejection { code: *code }),
            },
        };
        Ok((TxnId { session: message.session, sequence: message.sequence }, outcome))
    }
}

fn conflict_to_proto(log_index: LogIndex, on: Option<FailedGuard>) -> proto::Conflict {
    let mut conflict = proto::Conflict { log_index: log_index.0, ..Default::default() };
    match on {
        None => {}
        Some(FailedGuard::Record(record)) => conflict.record = record.to_bytes().to_vec(),
        Some(FailedGuard::SetUnchanged(set)) => conflict.set_unchanged = Some(set.to_proto()),
        Some(FailedGuard::CountBelow(set)) => conflict.count_below = Some(set.to_proto()),
        Some(FailedGuard::UseUnchanged(record)) => {
            conflict.use_unchanged = record.to_bytes().to_vec()
        }
        Some(FailedGuard::UsesBelow(counter)) => conflict.uses_below = Some(counter.to_proto()),
    }
    conflict
}

fn parse_failed_guard(conflict: &proto::Conflict) -> Result<Option<FailedGuard>, OutcomeError> {
    let parse_set = |set| ChildSet::parse(set).map_err(|_| OutcomeError::Conflict);
    let parse_record = |bytes| RecordId::parse(bytes).map_err(|_| OutcomeError::Conflict);
    let proto::Conflict { record, set_unchanged, count_below, use_unchanged, .. } = conflict;
    let counter = &conflict.uses_below;
    Ok(Some(match (&record[..], set_unchanged, count_below, &use_unchanged[..], counter) {
        ([], None, None, [], None) => return Ok(None),
        (record, None, None, [], None) => FailedGuard::Record(parse_record(record)?),
        ([], Some(set), None, [], None) => FailedGuard::SetUnchanged(parse_set(set)?),
        ([], None, Some(set), [], None) => FailedGuard::CountBelow(parse_set(set)?),
        ([], None, None, record, None) => FailedGuard::UseUnchanged(parse_record(record)?),
        ([], None, None, [], Some(counter)) => {
            FailedGuard::UsesBelow(CounterId::parse(counter).ok_or(OutcomeError::Conflict)?)
        }
        _ => return Err(OutcomeError::Conflict),
    }))
}

impl From<Revision> for proto::Revision {
    fn from(revision: Revision) -> Self {
        proto::Revision { log_index: revision.log_index.0, position: revision.position }
    }
}

impl From<proto::Revision> for Revision {
    fn from(revision: proto::Revision) -> Self {
        Revision { log_index: LogIndex(revision.log_index), position: revision.position }
    }
}

/// An error from parsing an outcome. The sender is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum OutcomeError {
    #[error("the outcome is empty")]
    Empty,
    #[error("the conflict does not name exactly one valid record, child set or counter")]
    Conflict,
    #[error("the stored response has {bytes} bytes, more than {MAX_RESPONSE_BYTES}")]
    ResponseTooLong { bytes: usize },
    #[error("rejection code {code} is unknown to this version")]
    UnknownRejection { code: u32 },
}
