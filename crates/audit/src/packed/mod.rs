//! The *packed form* of an audit entry: the same facts as the canonical encoding, in about a third
//! of the bytes. Nodes store and replicate this form inside an entry's ciphertext. The commitment,
//! exports and events use the canonical encoding, which [`unpack`] restores exactly.
//!
//! A packed entry depends on no other entry and on no record, so each entry stays readable alone.
//!
//! ```text
//! packed entry  MARK ‖ message
//! message       bit set of the present fields, varint ‖ the present fields, in order
//! field         a value; for a repeated field, the count as a varint ‖ the values
//! value         a varint, a message, or a text (see `text.rs`)
//! ```
//!
//! The layouts and the tables in `dictionary.rs` are a stored format. Golden bytes:
//! `tests/it/packed.rs`.

mod dictionary;
mod text;

use prost::encoding::{WireType, decode_varint, encode_key, encode_varint};

use self::text::{TextReader, TextWriter};
use crate::entry::MAX_ENTRY;
use crate::wire::{Value, for_each_field, take_field};

/// The first byte of a packed entry. No protobuf message begins with this byte.
const MARK: u8 = 1;

/// Packs the canonical encoding of an entry. `None` if the entry has a field that the packed form
/// lacks, or would not become shorter.
pub fn pack(entry: &[u8]) -> Option<Vec<u8>> {
    let mut packed = Vec::with_capacity(entry.len() / 2);
    packed.push(MARK);
    pack_message(ENTRY, entry, &mut TextWriter::default(), &mut packed)?;
    // An entry that does not unpack would be lost for good, so check before the write.
    (packed.len() <= entry.len() && unpack(&packed)? == entry).then_some(packed)
}

/// Whether the plaintext of a stored entry is packed. Otherwise the plaintext is an `Opening`.
pub fn is_packed(plaintext: &[u8]) -> bool {
    plaintext.first() == Some(&MARK)
}

/// Restores the canonical encoding. `None` if `packed` is malformed, or expands beyond
/// [`MAX_ENTRY`].
pub fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let mut rest = packed.strip_prefix(&[MARK]).filter(|_| packed.len() <= MAX_ENTRY)?;
    let mut entry = Vec::with_capacity(4 * packed.len());
    unpack_message(ENTRY, &mut rest, &mut TextReader::new(4 * packed.len()), &mut entry)?;
    (rest.is_empty() && entry.len() <= MAX_ENTRY).then_some(entry)
}

/// The fields of a message in `audit.proto`, from number 1 on.
type Layout = &'static [Field];

#[derive(Clone, Copy)]
struct Field {
    shape: Shape,
    is_repeated: bool,
}

#[derive(Clone, Copy)]
enum Shape {
    Number,
    Text,
    Message(Layout),
}

const NUMBER: Field = Field { shape: Shape::Number, is_repeated: false };
const TEXT: Field = Field { shape: Shape::Text, is_repeated: false };
const TEXTS: Field = Field { shape: Shape::Text, is_repeated: true };
const PAIRS: Field = messages(&[TEXT, TEXT]);
const CONDITION_VALUES: Field = messages(&[TEXT, TEXTS]);
const CHECKS: Field = messages(&[TEXT, TEXT, CONDITION_VALUES, NUMBER, TEXT]);

const ENTRY: Layout = &[
    NUMBER, // time_ms
    TEXT,   // request_id
    TEXT,   // retry_of
    TEXT,   // principal
    TEXT,   // certificate_serial
    TEXT,   // source_address
    TEXT,   // node
    TEXT,   // region
    TEXT,   // action
    TEXTS,  // resources
    PAIRS,  // parameters
    PAIRS,  // encryption_context
    NUMBER, // outcome
    TEXT,   // reason
    TEXTS,  // decided_by
    TEXT,   // access_key_id
    TEXTS,  // roles
    CHECKS, // checks
    TEXT,   // approval, which is rare, as its encoding
    PAIRS,  // temporary_roles
];

const fn messages(layout: Layout) -> Field {
    Field { shape: Shape::Message(layout), is_repeated: true }
}

fn pack_message<'a>(
    layout: Layout,
    mut message: &'a [u8],
    texts: &mut TextWriter<'a>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let mut counts = [0_u32; ENTRY.len()];
    let counts = &mut counts[..layout.len()];
    for_each_field(message, |number, _| {
        *counts.get_mut(number as usize - 1)? += 1;
        Some(())
    })?;
    let present = counts.iter().rev().fold(0, |bits, count| bits << 1 | u64::from(*count > 0));
    encode_varint(present, out);
    for (field, count) in layout.iter().zip(counts) {
        if field.is_repeated && *count > 0 {
            encode_varint(u64::from(*count), out);
        }
        for _ in 0..*count {
            match (field.shape, take_field(&mut message)?.1) {
                (Shape::Number, Value::Number(number)) => encode_varint(number, out),
                (Shape::Text, Value::Bytes(text)) => texts.write(text, out),
                (Shape::Message(inner), Value::Bytes(bytes)) => {
                    pack_message(inner, bytes, texts, out)?;
                }
                _ => return None,
            }
        }
    }
    Some(())
}

fn unpack_message(
    layout: Layout,
    packed: &mut &[u8],
    texts: &mut TextReader,
    out: &mut Vec<u8>,
) -> Option<()> {
    let present = decode_varint(packed).ok().filter(|bits| bits >> layout.len() == 0)?;
    for (number, field) in (1..).zip(layout) {
        if present >> (number - 1) & 1 == 0 {
            continue;
        }
        let count = if field.is_repeated { decode_varint(packed).ok()? } else { 1 };
        // Each value takes at least a byte of `packed`, which ends a false count.
        for _ in 0..count {
            unpack_value(number, field.shape, packed, texts, out)?;
        }
    }
    Some(())
}

fn unpack_value(
    number: u32,
    shape: Shape,
    packed: &mut &[u8],
    texts: &mut TextReader,
    out: &mut Vec<u8>,
) -> Option<()> {
    match shape {
        Shape::Number => {
            encode_key(number, WireType::Varint, out);
            encode_varint(decode_varint(packed).ok()?, out);
        }
        Shape::Text => {
            let text = texts.read(packed)?;
            encode_key(number, WireType::LengthDelimited, out);
            encode_varint(text.len() as u64, out);
            out.extend_from_slice(text);
        }
        Shape::Message(layout) => {
            encode_key(number, WireType::LengthDelimited, out);
            let start = out.len();
            unpack_message(layout, packed, texts, out)?;
            // The length is known only now, and belongs before the content.
            let end = out.len();
            encode_varint((end - start) as u64, out);
            let length_bytes = out.len() - end;
            out[start..].rotate_right(length_bytes);
        }
    }
    Some(())
}
