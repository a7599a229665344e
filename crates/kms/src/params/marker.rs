//! The page markers of listings whose records have a MAC as the id.

use conclave_store::{Kind, RecordId};

use crate::model::key_ref::KeyId;
use crate::model::refusal::Refusal;

/// The marker for the page after `record`: the record's id, formatted like a key id.
pub(crate) fn record_marker(record: &RecordId) -> String {
    KeyId::new(*record.id()).to_string()
}

/// Parses an optional marker.
pub(crate) fn parse_record_marker(kind: Kind, marker: &str) -> Result<Option<RecordId>, Refusal> {
    if marker.is_empty() {
        return Ok(None);
    }
    let id = KeyId::parse(marker).ok_or(Refusal::InvalidMarker)?;
    Ok(Some(RecordId::new(kind, *id.bytes())))
}
