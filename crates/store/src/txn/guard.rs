//! Guards: the preconditions of a txn, evaluated when the txn is applied.

use std::fmt;

use conclave_proto::store as proto;
use conclave_proto::store::guard::Family as Wire;

use crate::{Family, GuardDigest, Kind, RecordId, RecordIdError};

/// A precondition of a txn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guard {
    /// The record has the given digest. `None`: the record is absent.
    Record(RecordId, Option<GuardDigest>),
    /// The child set has the given digest. `None`: the set is empty.
    SetUnchanged(Family, Option<GuardDigest>),
    /// The child set has fewer children than the quota.
    CountBelow(Family, u32),
}

impl Guard {
    pub(crate) fn as_failed(&self) -> Guarded {
        match self {
            Guard::Record(record, _) => Guarded::Record(*record),
            Guard::SetUnchanged(set, _) => Guarded::Scan(*set),
            Guard::CountBelow(set, _) => Guarded::Fewer(*set),
        }
    }

    pub(crate) fn to_proto(self) -> proto::Guard {
        let bytes = |digest: Option<GuardDigest>| {
            digest.map(|digest| digest.0.to_vec()).unwrap_or_default()
        };
        let on = |wire| proto::Guard { family: Some(wire), ..Default::default() };
        match self {
            Guard::Record(record, digest) => proto::Guard {
                record: record.to_bytes().to_vec(),
                digest: bytes(digest),
                family: None,
            },
            Guard::SetUnchanged(set, digest) => {
                let set = Some(set.to_proto());
                on(Wire::Scan(proto::Scan { family: set, digest: bytes(digest) }))
            }
            Guard::CountBelow(set, quota) => {
                on(Wire::Fewer(proto::Fewer { family: Some(set.to_proto()), than: quota }))
            }
        }
    }
}

/// The guard that caused a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
//> Guarded FailedGuard
pub enum Guarded {
    /// The record was changed, created or deleted.
    Record(RecordId),
    /// A child was added or removed, even if only temporarily.
    //> Scan SetUnchanged
    Scan(Family),
    /// The child set has reached its quota.
    //> Fewer CountBelow
    Fewer(Family),
}

impl fmt::Display for Guarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Guarded::Record(record) => write!(f, "record {record}"),
            Guarded::Scan(set) => write!(f, "the set of {set}"),
            Guarded::Fewer(set) => write!(f, "the number of {set}"),
        }
    }
}

impl Family {
    pub(crate) fn to_proto(self) -> proto::Family {
        proto::Family { parent: self.parent.to_bytes().to_vec(), kind: self.kind.byte().into() }
    }

    /// The inverse of [`Self::to_proto`].
    pub(crate) fn parse(message: &proto::Family) -> Result<Family, RecordIdError> {
        let parent = RecordId::parse(&message.parent)?;
        // A kind is a single byte, so a larger number is reported as an unknown kind.
        let byte = u8::try_from(message.kind).unwrap_or(u8::MAX);
        let kind = Kind::from_byte(byte).ok_or(RecordIdError::UnknownKind { kind: byte })?;
        Ok(Family { parent, kind })
    }
}
