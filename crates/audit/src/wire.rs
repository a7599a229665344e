//! Reads and writes the fields of an encoded audit entry without allocations.
//!
//! Every node does this for every entry. Nearly all varints have one or two bytes, and prost's
//! general functions take several times as long for those.

use prost::encoding::{WireType, decode_varint};

/// The value of a protobuf field. Entries have no fields of a fixed width.
#[derive(Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Receives the fields of a message in their order.
pub(crate) trait FieldVisitor {
    /// A field that is a number or a text.
    fn visit_value(&mut self, number: u32, value: Value<'_>);

    /// A field that is a message. Must call `visit_fields`, which visits the message's fields, and
    /// pass on its failure.
    fn visit_message(
        &mut self,
        number: u32,
        visit_fields: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<()>;
}

/// Removes the first field from `message`, and returns its number and value. `None` if the encoding
/// is malformed.
#[inline]
pub(crate) fn take_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Value<'a>)> {
    const VARINT: u32 = WireType::Varint as u32;
    const LENGTH_DELIMITED: u32 = WireType::LengthDelimited as u32;

    let key = u32::try_from(take_varint(message)?).ok()?;
    let varint = take_varint(message)?;
    let value = match key & 7 {
        VARINT => Value::Number(varint),
        LENGTH_DELIMITED => Value::Bytes(message.split_off(..usize::try_from(varint).ok()?)?),
        _ => return None,
    };
    let number = key >> 3;
    (number > 0).then_some((number, value))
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

/// Removes a varint from `bytes`. `None` if the varint is malformed.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let all = *bytes;
    match all {
        [only @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            Some(u64::from(*only))
        }
        [low, high @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            Some(u64::from(*high) << 7 | u64::from(*low & 0x7f))
        }
        _ => decode_varint(bytes).ok(),
    }
}

#[inline]
pub(crate) fn push_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends the key with which a field begins.
#[inline]
pub(crate) fn push_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    push_varint(u64::from(number) << 3 | wire_type as u64, out);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use prost::encoding::{WireType, decode_key, decode_varint, encode_varint};

    use super::{Value, push_varint, take_field};

    fn take_field_with_prost<'a>(message: &mut &'a [u8]) -> Option<(u32, Value<'a>)> {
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

    /// Mostly bytes at the limits of keys and varints.
    fn byte() -> impl Strategy<Value = u8> {
        let limits = vec![0_u8, 1, 2, 8, 10, 0x7f, 0x80, 0x82, 0xf8, 0xff];
        prop_oneof![4 => prop::sample::select(limits), 1 => any::<u8>()]
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(7),
            ..ProptestConfig::with_cases(2_000)
        })]

        #[test]
        fn a_field_is_read_as_prost_reads_it(bytes in vec(byte(), 0..16)) {
            let mut rest = &bytes[..];
            let mut prost_rest = &bytes[..];
            prop_assert_eq!(
                take_field(&mut rest).map(|field| (field, rest.len())),
                take_field_with_prost(&mut prost_rest).map(|field| (field, prost_rest.len()))
            );
        }

        #[test]
        fn a_varint_is_written_as_prost_writes_it(bits in any::<u64>(), shift in 0..64_u32) {
            let mut written = Vec::new();
            let mut expected = Vec::<u8>::new();
            push_varint(bits >> shift, &mut written);
            encode_varint(bits >> shift, &mut expected);
            prop_assert_eq!(written, expected);
        }
    }
}
