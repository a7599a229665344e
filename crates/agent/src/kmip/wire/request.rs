//! A request message: a header, and a batch of operations.

use super::failure::{Reason, Result};
use super::fields::Fields;
use super::tag::Tag;
use super::ttlv::{HEADER_LEN, Item, STRUCTURE};
use super::version::Version;

const REQUEST_BYTES_MAX: usize = 64 * 1024;
const BATCH_ITEMS_MAX: usize = 100;

// The values of the Batch Error Continuation Option.
const CONTINUE: u32 = 1;
const STOP: u32 = 2;
const UNDO: u32 = 3;

/// A message whose header is acceptable. Each operation checks its own payload.
pub(in crate::kmip) struct Request<'a> {
    /// The client's Maximum Response Size.
    pub(in crate::kmip) response_bytes_max: Option<usize>,
    pub(in crate::kmip) continues_after_failure: bool,
    pub(in crate::kmip) items: Vec<BatchItem<'a>>,
}

/// One operation of a request.
pub(in crate::kmip) struct BatchItem<'a> {
    /// Perhaps of an operation that the agent does not know.
    pub(in crate::kmip) operation_code: u32,
    /// The client's name for the item, which the response repeats.
    pub(in crate::kmip) id: Option<&'a [u8]>,
    pub(in crate::kmip) payload: Fields<'a>,
    pub(in crate::kmip) has_critical_extension: bool,
}

/// The number of bytes that follow the first `HEADER_LEN` bytes of a request.
pub(in crate::kmip) fn body_len(header: [u8; HEADER_LEN]) -> Result<usize> {
    let [tag_0, tag_1, tag_2, type_code, len @ ..] = header;
    if Tag([tag_0, tag_1, tag_2]) != Tag::REQUEST_MESSAGE || type_code != STRUCTURE {
        return Err(Reason::InvalidMessage
            .because("this is no request in binary TTLV; the agent has no HTTP, JSON or XML"));
    }
    let len = u32::from_be_bytes(len) as usize;
    if len > REQUEST_BYTES_MAX - HEADER_LEN {
        let message = format!("a request has at most {REQUEST_BYTES_MAX} bytes");
        return Err(Reason::InvalidMessage.because(message));
    }
    Ok(len)
}

impl<'a> Request<'a> {
    /// Parses the tree of a request, within the limits.
    pub(in crate::kmip) fn decode(bytes: &[u8]) -> Result<Item> {
        if let Some(header) = bytes.first_chunk() {
            body_len(*header)?;
        }
        Item::decode(bytes).map_err(|error| Reason::InvalidMessage.because(error))
    }

    /// The version of `message`, which even a refusal must have. `None` if the agent lacks it.
    pub(in crate::kmip) fn version(message: &Item) -> Result<Option<Version>> {
        let header: Fields<'_> = content(message)?.required(Tag::REQUEST_HEADER)?;
        Version::parse(header.required(Tag::PROTOCOL_VERSION)?)
    }

    pub(in crate::kmip) fn parse(message: &'a Item, ignores_credentials: bool) -> Result<Self> {
        let message = content(message)?;
        let header: Fields<'_> = message.required(Tag::REQUEST_HEADER)?;
        let authentication: Option<Fields<'_>> = header.optional(Tag::AUTHENTICATION)?;
        if !ignores_credentials && authentication.is_some_and(|fields| fields.has(Tag::CREDENTIAL))
        {
            return Err(Reason::AuthenticationNotSuccessful.because(
                "the agent checks only certificates; remove the user name and the password from the client's settings, or start the agent with --kmip-ignore-credentials",
            ));
        }
        let continues_after_failure = match header.optional(Tag::BATCH_ERROR_CONTINUATION_OPTION)? {
            Some(CONTINUE) => true,
            Some(STOP) | None => false,
            Some(UNDO) => {
                return Err(Reason::FeatureNotSupported
                    .because("the agent cannot undo a batch; use the option Stop or Continue"));
            }
            Some(_) => return Err(Reason::InvalidMessage.because("unknown option for the batch")),
        };
        let items: Vec<Fields<'_>> = message.repeated(Tag::BATCH_ITEM)?;
        if usize::try_from(header.required::<i32>(Tag::BATCH_COUNT)?) != Ok(items.len()) {
            return Err(
                Reason::InvalidMessage.because("the batch count is not the number of items")
            );
        }
        if !(1..=BATCH_ITEMS_MAX).contains(&items.len()) {
            let message = format!("a batch has 1 to {BATCH_ITEMS_MAX} items");
            return Err(Reason::InvalidMessage.because(message));
        }
        // libkmip's mark for an unset number is -1, and other libraries have 0.
        let size: Option<i32> = header.optional(Tag::MAXIMUM_RESPONSE_SIZE)?;
        let response_bytes_max = size.filter(|size| *size > 0).map(|size| size as usize);
        let items = items.into_iter().map(BatchItem::parse).collect::<Result<_>>()?;
        Ok(Self { response_bytes_max, continues_after_failure, items })
    }
}

impl<'a> BatchItem<'a> {
    fn parse(fields: Fields<'a>) -> Result<Self> {
        let mut has_critical_extension = false;
        for extension in fields.repeated::<Fields<'_>>(Tag::MESSAGE_EXTENSION)? {
            has_critical_extension |= extension.required::<bool>(Tag::CRITICALITY_INDICATOR)?;
        }
        Ok(Self {
            operation_code: fields.required(Tag::OPERATION)?,
            id: fields.optional(Tag::UNIQUE_BATCH_ITEM_ID)?,
            payload: fields.optional(Tag::REQUEST_PAYLOAD)?.unwrap_or_default(),
            has_critical_extension,
        })
    }
}

fn content(message: &Item) -> Result<Fields<'_>> {
    Fields(std::slice::from_ref(message)).required(Tag::REQUEST_MESSAGE)
}
