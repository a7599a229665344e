//! What the items of one batch share.

use super::recent_searches::RecentSearches;
use crate::kmip::parent::Parent;
use crate::kmip::wire::{Fields, Item, Reason, Result, Tag, Version, encoded_len};

pub(in crate::kmip) struct Context<'a> {
    pub(super) parent: &'a Parent,
    pub(super) searches: &'a RecentSearches,
    pub(super) version: Version,
    /// The agent's time, in Unix seconds.
    pub(super) now: i64,
    pub(super) placeholder: Placeholder,
    /// The limit on the response of the running item.
    pub(in crate::kmip) payload_bytes_max: usize,
    /// The lines for the log.
    pub(in crate::kmip) failures: Vec<String>,
}

/// The ID Placeholder: the object of an item that names none.
pub(super) enum Placeholder {
    Unset,
    /// Locate has found nothing.
    NoMatch,
    Id(String),
}

impl<'a> Context<'a> {
    pub(in crate::kmip) fn new(
        parent: &'a Parent,
        searches: &'a RecentSearches,
        version: Version,
        now: i64,
    ) -> Self {
        let placeholder = Placeholder::Unset;
        Self {
            parent,
            searches,
            version,
            now,
            placeholder,
            payload_bytes_max: 0,
            failures: Vec::new(),
        }
    }

    /// The id of the object that `payload` is about. It is never empty.
    pub(super) fn target(&self, payload: Fields<'_>) -> Result<String> {
        let given: Option<&str> = payload.optional(Tag::UNIQUE_IDENTIFIER)?;
        match (given, &self.placeholder) {
            (Some(""), _) => Err(Reason::ItemNotFound.because("the unique identifier is empty")),
            (Some(id), _) => Ok(id.to_owned()),
            (None, Placeholder::Id(id)) if !id.is_empty() => Ok(id.clone()),
            (None, Placeholder::NoMatch) => Err(Reason::ItemNotFound.because("Locate found no object")),
            // An earlier item may have met an outage, so nothing proves that the object is absent.
            (None, _) => Err(Reason::MissingData.because(
                "the item has no unique identifier, and no earlier item has named exactly one object",
            )),
        }
    }

    /// An operation that changes an object calls this first, with the largest response that it can
    /// have. Otherwise the client would hear of a failure after the change has happened.
    pub(super) fn check_size(&self, response: &[Item]) -> Result<()> {
        let len = encoded_len(response);
        if len <= self.payload_bytes_max {
            return Ok(());
        }
        Err(Reason::ResponseTooLarge.because(format!(
            "the result needs {len} bytes, and the maximum response size leaves {}",
            self.payload_bytes_max
        )))
    }
}

/// The field with which most responses begin.
pub(super) fn id_item(id: &str) -> Item {
    Item::new(Tag::UNIQUE_IDENTIFIER, id)
}
