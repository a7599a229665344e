//! A response message, within the size that the client accepts.

use zeroize::Zeroizing;

use super::failure::{Failure, Reason, Result};
use super::request::{BatchItem, Request};
use super::tag::Tag;
use super::ttlv::{HEADER_LEN, Item, Value};
use super::version::Version;

/// Enough for Locate to name all stored keys of a parent.
const RESPONSE_BYTES_MAX: usize = 5 * 1024 * 1024;

// The values of the Result Status.
const SUCCESS: u32 = 0;
const OPERATION_FAILED: u32 = 1;

/// The results so far. Old clients read the fields in a fixed order, which is the standard's.
pub(in crate::kmip) struct Response {
    version: Version,
    /// Unix seconds.
    time: i64,
    results: Vec<Item>,
    /// The bytes that are left after a bare failure for each unanswered item. So a large result
    /// never takes the space that a later item needs to report anything.
    spare_bytes: usize,
}

impl Response {
    pub(in crate::kmip) fn new(version: Version, time: i64, request: &Request<'_>) -> Self {
        let mut response = Self { version, time, results: Vec::new(), spare_bytes: 0 };
        let items_len: usize = request.items.iter().map(bare_failure_len).sum();
        let reserved = HEADER_LEN + response.header().encoded_len() + items_len;
        let bytes_max = request.response_bytes_max.unwrap_or(usize::MAX).min(RESPONSE_BYTES_MAX);
        response.spare_bytes = bytes_max.saturating_sub(reserved);
        response
    }

    /// The response to a message whose items cannot run. It names no operation.
    pub(in crate::kmip) fn refuse(version: Version, time: i64, failure: &Failure) -> Self {
        let mut fields = failure_fields(failure.reason);
        fields.push(Item::new(Tag::RESULT_MESSAGE, failure.message.as_str()));
        Self { version, time, results: vec![Item::new(Tag::BATCH_ITEM, fields)], spare_bytes: 0 }
    }

    /// The limit on the fields of the next payload. The payload replaces a result reason, which is
    /// 8 bytes longer than the payload's header.
    pub(in crate::kmip) fn payload_bytes_max(&self) -> usize {
        self.spare_bytes + 8
    }

    /// Adds the result of `item`. A payload must keep to [`Self::payload_bytes_max`]. A failure loses
    /// its message if that does not fit.
    pub(in crate::kmip) fn push(&mut self, item: &BatchItem<'_>, result: Result<Vec<Item>>) {
        let mut fields = echo(item);
        match result {
            Ok(payload) => {
                fields.push(Item::new(Tag::RESULT_STATUS, SUCCESS));
                fields.push(Item::new(Tag::RESPONSE_PAYLOAD, payload));
            }
            Err(failure) => {
                fields.extend(failure_fields(failure.reason));
                let message = Item::new(Tag::RESULT_MESSAGE, failure.message.as_str());
                fields.extend(Some(message).filter(|it| it.encoded_len() <= self.spare_bytes));
            }
        }
        let result = Item::new(Tag::BATCH_ITEM, fields);
        let available = self.spare_bytes + bare_failure_len(item);
        self.spare_bytes = available.saturating_sub(result.encoded_len());
        self.results.push(result);
    }

    pub(in crate::kmip) fn encode(self) -> Zeroizing<Vec<u8>> {
        let mut fields = vec![self.header()];
        fields.extend(self.results);
        Item::new(Tag::RESPONSE_MESSAGE, fields).encode()
    }

    fn header(&self) -> Item {
        let count = i32::try_from(self.results.len()).expect("a batch has few items");
        let fields = vec![
            self.version.to_item(),
            Item::new(Tag::TIME_STAMP, Value::DateTime(self.time)),
            Item::new(Tag::BATCH_COUNT, count),
        ];
        Item::new(Tag::RESPONSE_HEADER, fields)
    }
}

/// The fields by which the client matches a result with its item.
fn echo(item: &BatchItem<'_>) -> Vec<Item> {
    let mut fields = vec![Item::new(Tag::OPERATION, item.operation_code)];
    fields.extend(item.id.map(|id| Item::new(Tag::UNIQUE_BATCH_ITEM_ID, id)));
    fields
}

fn failure_fields(reason: Reason) -> Vec<Item> {
    let status = Item::new(Tag::RESULT_STATUS, OPERATION_FAILED);
    vec![status, Item::new(Tag::RESULT_REASON, reason as u32)]
}

/// The length of a failure of `item` without a message.
fn bare_failure_len(item: &BatchItem<'_>) -> usize {
    let mut fields = echo(item);
    fields.extend(failure_fields(Reason::ResponseTooLarge));
    Item::new(Tag::BATCH_ITEM, fields).encoded_len()
}
