//! Reads the fields of an encoded audit entry without allocations.

use prost::encoding::{WireType, decode_key, decode_varint};

/// The value of a protobuf field. Entries have no fields of a fixed width.
pub(crate) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Removes the first field from `message`, and returns its number and value. `None` if the encoding
/// is malformed.
pub(crate) fn take_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Value<'a>)> {
    let (number, wire_type) = decode_key(message).ok()?;
    let varint = decode_varint(message).ok()?;
    let value = match wire_type {
        WireType::Varint => Value::Number(varint),
        WireType::LengthDelimited => {
            Value::Bytes(message.split_off(..usize::try_from(varint).ok()?)?)
        }
        _ => return None,
    };
    Some((number, value))
}

/// Passes each field to `visit`. `None` if the encoding is malformed, or if `visit` returns `None`.
pub(crate) fn for_each_field<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u32, Value<'a>) -> Option<()>,
) -> Option<()> {
    while !message.is_empty() {
        let (number, value) = take_field(&mut message)?;
        visit(number, value)?;
    }
    Some(())
}
