//! The feature level of a domain: the oldest version of Conclave that may take part.
//!
//! An empty state has level 1. A txn raises the level by a write of [`RECORD`], by any number of
//! levels, and the level never falls. A node that supports only a lower level neither appends nor
//! applies that txn, and so never sees a later write. Code may therefore use a feature of level n as
//! soon as [`read`] returns n or more, even from a stale view.

use conclave_proto::record::FeatureLevel;
use prost::Message;

use crate::{ReadError, RecordId, View, Write, public};

/// The record with the level. Absent at level 1.
pub const RECORD: RecordId = public::FEATURE_LEVEL.id;

/// The level of the domain.
pub fn read(view: &dyn View) -> Result<u32, ReadError> {
    Ok(public::FEATURE_LEVEL.read(view)?.map_or(1, |record| record.level))
}

/// The write that raises the level. The write has no effect unless `level` is higher.
pub fn raise_to(level: u32) -> Write {
    Write::put(RECORD, FeatureLevel { level }.encode_to_vec())
}

/// The write that starts a new domain at the highest level that all initial members support.
/// `None` at level 1, which needs no record.
pub fn initial_write(supported_levels: impl IntoIterator<Item = u32>) -> Option<Write> {
    supported_levels.into_iter().min().filter(|level| *level > 1).map(raise_to)
}

/// The level that a write of `blob` to `record` asks for: 0 for a deletion or a malformed blob, and
/// `None` for a write of another record.
pub(crate) fn written_by(record: RecordId, blob: Option<&[u8]>) -> Option<u32> {
    (record == RECORD).then(|| blob.map_or(0, decode))
}

fn decode(blob: &[u8]) -> u32 {
    FeatureLevel::decode(blob).map_or(0, |record| record.level)
}
