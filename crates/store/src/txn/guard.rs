//! Guards: the preconditions of a transaction (txn), which every replica evaluates when the txn is
//! applied.
//!
//! A node decides a request against possibly stale state, and adds a guard for each record or
//! *child set* (all records of a kind under a parent) that the decision read. If a guard fails, the
//! txn *conflicts*: the txn has no effect, and the node decides again.

use std::fmt;

use conclave_planted_bugs::Bug;
use conclave_proto::store as proto;
use conclave_proto::store::guard::Condition;

use crate::{ChildSet, CounterId, GuardDigest, Kind, RecordId, RecordIdError};

/// A precondition of a txn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guard {
    /// The record has the given digest. `None`: the record is absent.
    Record(RecordId, Option<GuardDigest>),
    /// The child set has the given digest. `None`: the set is empty.
    SetUnchanged(ChildSet, Option<GuardDigest>),
    /// The child set has fewer children than the quota.
    CountBelow(ChildSet, u32),
    /// The record's last use has the given audit index. `None`: the record was never used.
    UseUnchanged(RecordId, Option<u64>),
    /// The counter has fewer uses than the limit, at the time of the txn's decision.
    UsesBelow(CounterId, u32),
}

impl Guard {
    fn depends_only_on_writes(&self) -> bool {
        match self {
            Guard::Record(..) | Guard::SetUnchanged(..) | Guard::CountBelow(..) => true,
            Guard::UseUnchanged(..) => false,
            Guard::UsesBelow(..) => Bug::LimitGuardRemembered.is_active(),
        }
    }

    fn as_failed(&self) -> FailedGuard {
        match self {
            Guard::Record(record, _) => FailedGuard::Record(*record),
            Guard::SetUnchanged(set, _) => FailedGuard::SetUnchanged(*set),
            Guard::CountBelow(set, _) => FailedGuard::CountBelow(*set),
            Guard::UseUnchanged(record, _) => FailedGuard::UseUnchanged(*record),
            Guard::UsesBelow(counter, _) => FailedGuard::UsesBelow(*counter),
        }
    }

    pub(crate) fn to_proto(self) -> proto::Guard {
        let bytes = |digest: Option<GuardDigest>| {
            digest.map(|digest| digest.0.to_vec()).unwrap_or_default()
        };
        let on = |condition| proto::Guard { condition: Some(condition), ..Default::default() };
        match self {
            Guard::Record(record, digest) => proto::Guard {
                record: record.to_bytes().to_vec(),
                digest: bytes(digest),
                condition: None,
            },
            Guard::SetUnchanged(set, digest) => {
                let set = Some(set.to_proto());
                on(Condition::SetUnchanged(proto::SetUnchanged {
                    child_set: set,
                    digest: bytes(digest),
                }))
            }
            Guard::CountBelow(set, quota) => on(Condition::CountBelow(proto::CountBelow {
                child_set: Some(set.to_proto()),
                limit: quota,
            })),
            Guard::UseUnchanged(record, audit_index) => {
                let record = record.to_bytes().to_vec();
                on(Condition::UseUnchanged(proto::UseUnchanged { record, audit_index }))
            }
            Guard::UsesBelow(counter, limit) => {
                let counter = Some(counter.to_proto());
                on(Condition::UsesBelow(proto::UsesBelow { counter, limit }))
            }
        }
    }
}

/// The guards of a batch. Its txns share this list, and refer to a guard by its position.
pub(crate) struct BatchGuards {
    /// `None` for a malformed guard.
    guards: Vec<Option<Guard>>,
    /// For each guard, the number of the batch's writes at the time when the guard last held.
    held_at: Vec<Option<usize>>,
}

impl BatchGuards {
    pub(crate) fn new(guards: Vec<Option<Guard>>) -> BatchGuards {
        BatchGuards { held_at: vec![None; guards.len()], guards }
    }

    /// `None` if the guard is missing or malformed.
    pub(crate) fn get(&self, number: u32) -> Option<&Guard> {
        self.guards.get(number as usize)?.as_ref()
    }

    /// The first guard of a well-formed txn that does not hold, after the batch has applied
    /// `writes` writes. A guard that has held is evaluated again after any write.
    pub(crate) fn first_failed(
        &mut self,
        numbers: &[u32],
        writes: usize,
        holds: impl Fn(&Guard) -> bool,
    ) -> Option<FailedGuard> {
        for &number in numbers {
            if self.held_at[number as usize] == Some(writes) {
                continue;
            }
            let guard = self.get(number).expect("a transaction with an unknown guard is malformed");
            if !holds(guard) {
                return Some(guard.as_failed());
            }
            if guard.depends_only_on_writes() {
                self.held_at[number as usize] = Some(writes);
            }
        }
        None
    }
}

/// The guard that caused a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedGuard {
    /// The record was changed, created or deleted.
    Record(RecordId),
    /// A child was added or removed. A temporary change counts too, unless the set started out
    /// empty.
    SetUnchanged(ChildSet),
    /// The child set has reached its quota.
    CountBelow(ChildSet),
    /// The record was used, or was deleted together with its last use.
    UseUnchanged(RecordId),
    /// The counter has reached its limit.
    UsesBelow(CounterId),
}

impl fmt::Display for FailedGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FailedGuard::Record(record) => write!(f, "record {record}"),
            FailedGuard::SetUnchanged(set) => write!(f, "the set of {set}"),
            FailedGuard::CountBelow(set) => write!(f, "the number of {set}"),
            FailedGuard::UseUnchanged(record) => write!(f, "the last use of {record}"),
            FailedGuard::UsesBelow(_) => f.write_str("the count of a limit on uses"),
        }
    }
}

impl ChildSet {
    pub(crate) fn to_proto(self) -> proto::ChildSet {
        proto::ChildSet { parent: self.parent.to_bytes().to_vec(), kind: self.kind.byte().into() }
    }

    /// The inverse of [`Self::to_proto`].
    pub(crate) fn parse(message: &proto::ChildSet) -> Result<ChildSet, RecordIdError> {
        let parent = RecordId::parse(&message.parent)?;
        // A kind is a single byte, so a larger number is reported as an unknown kind.
        let byte = u8::try_from(message.kind).unwrap_or(u8::MAX);
        let kind = Kind::from_byte(byte).ok_or(RecordIdError::UnknownKind { kind: byte })?;
        Ok(ChildSet { parent, kind })
    }
}
