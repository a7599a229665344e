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

/// Where a page begins in a listing that goes through the keys or their policies, and then through
/// the grants: after this record, or at the first record of its kind.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeysThenGrants {
    Keys(Option<RecordId>),
    Grants(Option<RecordId>),
}

impl KeysThenGrants {
    const GRANTS_PREFIX: &str = "grants:";

    /// `kind` is that of the records in the first part.
    pub(crate) fn parse(kind: Kind, marker: &str) -> Result<Self, Refusal> {
        match marker.strip_prefix(Self::GRANTS_PREFIX) {
            Some(marker) => parse_record_marker(Kind::Grant, marker).map(Self::Grants),
            None => parse_record_marker(kind, marker).map(Self::Keys),
        }
    }

    pub(crate) fn grants_marker(after: Option<&RecordId>) -> String {
        format!("{}{}", Self::GRANTS_PREFIX, after.map(record_marker).unwrap_or_default())
    }
}
