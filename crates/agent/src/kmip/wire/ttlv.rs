//! TTLV, the binary form of KMIP: a tree of items.
//!
//! An item is tag (3 bytes) ‖ type (1) ‖ length (4) ‖ value, padded to a multiple of 8 bytes. All
//! numbers are big-endian.

use std::fmt;

use zeroize::Zeroizing;

use super::tag::Tag;

/// The tag, the type and the length.
pub(in crate::kmip) const HEADER_LEN: usize = 8;
/// The levels of structures in a message. An attribute inside a registered key needs all of them.
const DEPTH_MAX: usize = 8;
const ALIGNMENT: usize = 8;

pub(in crate::kmip) const STRUCTURE: u8 = 1;
pub(in crate::kmip) const INTEGER: u8 = 2;
const LONG_INTEGER: u8 = 3;
const BIG_INTEGER: u8 = 4;
pub(in crate::kmip) const ENUMERATION: u8 = 5;
pub(in crate::kmip) const BOOLEAN: u8 = 6;
pub(in crate::kmip) const TEXT: u8 = 7;
const BYTES: u8 = 8;
pub(in crate::kmip) const DATE_TIME: u8 = 9;
const INTERVAL: u8 = 10;

/// A node of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The meaning of the value.
    pub tag: Tag,
    /// The type and the content.
    pub value: Value,
}

/// The ten types of KMIP 1.x. Keys and plaintexts are `Bytes`, which wipe themselves.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are standard")]
pub enum Value {
    Structure(Vec<Item>),
    Integer(i32),
    LongInteger(i64),
    BigInteger(Zeroizing<Vec<u8>>),
    Enumeration(u32),
    Boolean(bool),
    Text(String),
    Bytes(Zeroizing<Vec<u8>>),
    /// Unix seconds.
    DateTime(i64),
    /// Seconds.
    Interval(u32),
}

/// Why bytes are no TTLV. No message quotes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TtlvError {
    #[error("an item is longer than the structure around it")]
    Truncated,
    #[error("bytes follow the last item")]
    TrailingBytes,
    #[error("the structures have more than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("the field '{0}' has an unknown type, or a value that does not fit its type")]
    Value(Tag),
}

impl Item {
    /// Parses exactly one item. The content of the padding is ignored.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, TtlvError> {
        let item = take_item(&mut bytes, DEPTH_MAX)?;
        if bytes.is_empty() { Ok(item) } else { Err(TtlvError::TrailingBytes) }
    }

    /// Returns the one canonical encoding, so equal items have equal bytes.
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        // A growing buffer would leave copies of keys behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.encoded_len()));
        self.write(&mut bytes);
        bytes
    }

    /// An item of any type. `u32` is an enumeration, and `i32` an integer.
    pub fn new(tag: Tag, value: impl Into<Value>) -> Self {
        Self { tag, value: value.into() }
    }

    pub(in crate::kmip) fn encoded_len(&self) -> usize {
        HEADER_LEN + self.value.content_len().next_multiple_of(ALIGNMENT)
    }

    fn write(&self, out: &mut Vec<u8>) {
        let len = u32::try_from(self.value.content_len()).expect("messages have a few MiB at most");
        out.extend(self.tag.0);
        out.push(self.value.type_code());
        out.extend(len.to_be_bytes());
        match &self.value {
            Value::Structure(items) => items.iter().for_each(|item| item.write(out)),
            Value::Integer(number) => out.extend(number.to_be_bytes()),
            Value::LongInteger(number) | Value::DateTime(number) => {
                out.extend(number.to_be_bytes())
            }
            Value::Enumeration(number) | Value::Interval(number) => {
                out.extend(number.to_be_bytes())
            }
            Value::Boolean(flag) => out.extend(u64::from(*flag).to_be_bytes()),
            Value::Text(text) => out.extend_from_slice(text.as_bytes()),
            Value::Bytes(bytes) | Value::BigInteger(bytes) => out.extend_from_slice(bytes),
        }
        out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
    }
}

impl Value {
    pub(in crate::kmip) fn type_code(&self) -> u8 {
        match self {
            Self::Structure(_) => STRUCTURE,
            Self::Integer(_) => INTEGER,
            Self::LongInteger(_) => LONG_INTEGER,
            Self::BigInteger(_) => BIG_INTEGER,
            Self::Enumeration(_) => ENUMERATION,
            Self::Boolean(_) => BOOLEAN,
            Self::Text(_) => TEXT,
            Self::Bytes(_) => BYTES,
            Self::DateTime(_) => DATE_TIME,
            Self::Interval(_) => INTERVAL,
        }
    }

    /// The length without the header and the padding.
    fn content_len(&self) -> usize {
        match self {
            Self::Structure(items) => encoded_len(items),
            Self::Integer(_) | Self::Enumeration(_) | Self::Interval(_) => 4,
            Self::LongInteger(_) | Self::Boolean(_) | Self::DateTime(_) => 8,
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) | Self::BigInteger(bytes) => bytes.len(),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Structure(items) => f.debug_list().entries(items).finish(),
            Self::Integer(number) => write!(f, "{number}"),
            Self::LongInteger(number) | Self::DateTime(number) => write!(f, "{number}"),
            Self::Enumeration(number) | Self::Interval(number) => write!(f, "{number:#x}"),
            Self::Boolean(flag) => write!(f, "{flag}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Bytes(bytes) | Self::BigInteger(bytes) => write!(f, "<{} bytes>", bytes.len()),
        }
    }
}

impl From<Vec<Item>> for Value {
    fn from(items: Vec<Item>) -> Self {
        Self::Structure(items)
    }
}

impl From<i32> for Value {
    fn from(number: i32) -> Self {
        Self::Integer(number)
    }
}

impl From<u32> for Value {
    fn from(code: u32) -> Self {
        Self::Enumeration(code)
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Boolean(flag)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(Zeroizing::new(bytes.to_vec()))
    }
}

/// The length of `items` as the content of a structure.
pub(in crate::kmip) fn encoded_len(items: &[Item]) -> usize {
    items.iter().map(Item::encoded_len).sum()
}

/// Removes the first item from `input`. The item may have `levels` levels of structures.
fn take_item(input: &mut &[u8], levels: usize) -> Result<Item, TtlvError> {
    let (header, rest) = input.split_first_chunk::<HEADER_LEN>().ok_or(TtlvError::Truncated)?;
    let [tag_0, tag_1, tag_2, type_code, len @ ..] = *header;
    let tag = Tag([tag_0, tag_1, tag_2]);
    let len = u32::from_be_bytes(len) as usize;
    let padded_len = len.checked_next_multiple_of(ALIGNMENT).ok_or(TtlvError::Truncated)?;
    let (padded, rest) = rest.split_at_checked(padded_len).ok_or(TtlvError::Truncated)?;
    *input = rest;
    let mut content = &padded[..len];
    if type_code != STRUCTURE {
        let value = decode_primitive(type_code, content).ok_or(TtlvError::Value(tag))?;
        return Ok(Item { tag, value });
    }
    let levels = levels.checked_sub(1).ok_or(TtlvError::TooDeep)?;
    let mut items = Vec::new();
    while !content.is_empty() {
        items.push(take_item(&mut content, levels)?);
    }
    Ok(Item::new(tag, items))
}

fn decode_primitive(type_code: u8, content: &[u8]) -> Option<Value> {
    Some(match type_code {
        INTEGER => Value::Integer(i32::from_be_bytes(content.try_into().ok()?)),
        LONG_INTEGER => Value::LongInteger(i64::from_be_bytes(content.try_into().ok()?)),
        BIG_INTEGER if content.len().is_multiple_of(ALIGNMENT) => {
            Value::BigInteger(Zeroizing::new(content.to_vec()))
        }
        ENUMERATION => Value::Enumeration(u32::from_be_bytes(content.try_into().ok()?)),
        BOOLEAN => match u64::from_be_bytes(content.try_into().ok()?) {
            0 => Value::Boolean(false),
            1 => Value::Boolean(true),
            _ => return None,
        },
        TEXT => Value::from(str::from_utf8(content).ok()?),
        BYTES => Value::from(content),
        DATE_TIME => Value::DateTime(i64::from_be_bytes(content.try_into().ok()?)),
        INTERVAL => Value::Interval(u32::from_be_bytes(content.try_into().ok()?)),
        _ => return None,
    })
}
