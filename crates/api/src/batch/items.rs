//! The parser of a `BatchRequest`.

use bytes::{Buf, Bytes};
use conclave_aws::REQUEST_BYTES_MAX;
use conclave_kms::params::RequestId;
use conclave_kms::{Request, Response};
use conclave_proto::v1::BatchItem;
use conclave_proto::v1::batch_item::Request as ItemRequest;
use conclave_proto::v1::batch_result::Response as ItemResponse;
use prost::encoding::{self, DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message};

use crate::codec::{from_message, into_message};
use crate::error::{RequestError, invalid};

/// The most items in a call.
pub const BATCH_ITEMS_MAX: usize = 1_000;
/// The largest encoded call. The response then stays below gRPC's usual limit of 4 MiB, because no
/// result exceeds its item by 3 KiB.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// The number of the field `items`.
const ITEMS_FIELD: u32 = 1;

/// Splits a message into its encoded items. Decoding the message at once would turn a megabyte of
/// empty items into a hundred megabytes, and would let one malformed item fail all items.
///
/// # Errors
/// If the message is malformed, or has no item or too many.
pub fn split_items(mut message: Bytes) -> Result<Vec<Bytes>, RequestError> {
    let mut items = Vec::new();
    while message.has_remaining() && items.len() <= BATCH_ITEMS_MAX {
        items.extend(read_field(&mut message).map_err(|_| invalid("the batch is malformed"))?);
    }
    if !(1..=BATCH_ITEMS_MAX).contains(&items.len()) {
        return Err(invalid(format!("a batch takes 1 to {BATCH_ITEMS_MAX} items")));
    }
    Ok(items)
}

/// The next item, or `None` for a field of a newer version.
fn read_field(message: &mut Bytes) -> Result<Option<Bytes>, DecodeError> {
    let (number, wire_type) = decode_key(message)?;
    if number != ITEMS_FIELD {
        return skip_field(wire_type, number, message, DecodeContext::default()).map(|()| None);
    }
    let mut item = Bytes::new();
    encoding::bytes::merge(wire_type, &mut item, message, DecodeContext::default())?;
    Ok(Some(item))
}

/// A checked item.
pub struct Item {
    pub(super) request_id: RequestId,
    pub(super) request: Request,
    pub(super) into_response: fn(Response) -> Result<ItemResponse, RequestError>,
}

impl Item {
    /// Parses the item at `index` of the call `call_id`.
    ///
    /// # Errors
    /// If the item is too large or malformed, or a single call would be refused unaudited.
    pub fn parse(encoded: Bytes, call_id: &RequestId, index: usize) -> Result<Self, RequestError> {
        if encoded.len() > REQUEST_BYTES_MAX {
            return Err(invalid(format!("an item may have {REQUEST_BYTES_MAX} bytes")));
        }
        let item = BatchItem::decode(encoded).map_err(|_| invalid("the item is malformed"))?;
        let request_id = match item.request_id.as_str() {
            "" => RequestId::parse(&format!("{}-{index}", call_id.as_str()))?,
            own => RequestId::parse(own)?,
        };
        macro_rules! parse_request {
            ($($operation:ident),*) => {
                match item.request {
                    $(Some(ItemRequest::$operation(message)) => Ok(Self {
                        request_id,
                        request: from_message(message)?,
                        into_response: |it| into_message(it).map(ItemResponse::$operation),
                    }),)*
                    None => Err(invalid("the item has no operation that this node can batch")),
                }
            };
        }
        parse_request!(
            Encrypt,
            Decrypt,
            ReEncrypt,
            GenerateDataKey,
            GenerateDataKeyWithoutPlaintext
        )
    }
}
