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
mod notation;
#[cfg(test)]
mod tests;
mod text;

use prost::encoding::WireType;

pub use self::dictionary::Dictionary;
use self::text::{TextReader, TextWriter};
use crate::entry::MAX_ENTRY;
use crate::wire::{
    FieldVisitor, Value, for_each_field, push_key, push_varint, take_field, take_varint,
};

/// The first byte of a packed entry. No protobuf message begins with this byte.
const MARK: u8 = 1;

/// Like [`pack_with`], for every reader of packed entries.
pub fn pack(entry: &[u8]) -> Option<Vec<u8>> {
    pack_with(entry, Dictionary::Original)
}

/// Packs the canonical encoding of an entry. `None` if the entry has a field that the packed form
/// lacks, or would not become shorter.
pub fn pack_with(entry: &[u8], dictionary: Dictionary) -> Option<Vec<u8>> {
    let mut packed = Vec::with_capacity(entry.len() / 2);
    packed.push(MARK);
    pack_message(ENTRY, entry, &mut TextWriter::new(dictionary), &mut packed)?;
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
    let mut encoder = Encoder(Vec::with_capacity(4 * packed.len().min(MAX_ENTRY)));
    read_entry(packed, &mut encoder)?;
    (encoder.0.len() <= MAX_ENTRY).then_some(encoder.0)
}

/// Visits the fields that [`unpack`] would encode. Fails exactly if `unpack` fails, perhaps after
/// visiting some fields.
pub(crate) fn visit_packed(packed: &[u8], visitor: &mut impl FieldVisitor) -> Option<()> {
    /// Each value takes at least a byte of `packed`, and gains at most a key and a length.
    const GROWTH_PER_BYTE_MAX: usize = 5;

    let text_len = read_entry(packed, visitor)?;
    let surely_fits = text_len + GROWTH_PER_BYTE_MAX * packed.len() <= MAX_ENTRY;
    (surely_fits || unpack(packed).is_some()).then_some(())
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
    push_varint(present, out);
    for (field, count) in layout.iter().zip(counts) {
        if field.is_repeated && *count > 0 {
            push_varint(u64::from(*count), out);
        }
        for _ in 0..*count {
            match (field.shape, take_field(&mut message)?.1) {
                (Shape::Number, Value::Number(number)) => push_varint(number, out),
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

/// Visits the fields of a packed entry. Returns the total length of its texts.
fn read_entry(packed: &[u8], visitor: &mut impl FieldVisitor) -> Option<usize> {
    let mut rest = packed.strip_prefix(&[MARK]).filter(|_| packed.len() <= MAX_ENTRY)?;
    let mut texts = TextReader::new(4 * packed.len());
    read_message(ENTRY, &mut rest, &mut texts, visitor)?;
    rest.is_empty().then_some(texts.total_len())
}

fn read_message<V: FieldVisitor>(
    layout: Layout,
    packed: &mut &[u8],
    texts: &mut TextReader,
    visitor: &mut V,
) -> Option<()> {
    let mut present = take_varint(packed)?;
    while present != 0 {
        let position = present.trailing_zeros();
        present ^= 1 << position;
        let field = layout.get(position as usize)?;
        let number = position + 1;
        let count = if field.is_repeated { take_varint(packed)? } else { 1 };
        // Each value takes at least a byte of `packed`, which ends a false count.
        for _ in 0..count {
            match field.shape {
                Shape::Number => visitor.visit_value(number, Value::Number(take_varint(packed)?)),
                Shape::Text => visitor.visit_value(number, Value::Bytes(texts.read(packed)?)),
                Shape::Message(inner) => visitor
                    .visit_message(number, |visitor| read_message(inner, packed, texts, visitor))?,
            }
        }
    }
    Some(())
}

/// Writes the fields that it visits as protobuf.
struct Encoder(Vec<u8>);

impl FieldVisitor for Encoder {
    fn visit_value(&mut self, number: u32, value: Value<'_>) {
        let out = &mut self.0;
        match value {
            Value::Number(value) => {
                push_key(number, WireType::Varint, out);
                push_varint(value, out);
            }
            Value::Bytes(text) => {
                push_key(number, WireType::LengthDelimited, out);
                push_varint(text.len() as u64, out);
                out.extend_from_slice(text);
            }
        }
    }

    fn visit_message(
        &mut self,
        number: u32,
        visit_fields: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<()> {
        push_key(number, WireType::LengthDelimited, &mut self.0);
        // The length belongs before the content, but is known only after it. Most take one byte.
        let length_at = self.0.len();
        self.0.push(0);
        visit_fields(self)?;
        let out = &mut self.0;
        let end = out.len();
        match end - length_at - 1 {
            len @ ..0x80 => out[length_at] = len as u8,
            len => {
                push_varint(len as u64, out);
                out[length_at] = out.remove(end);
                let further_bytes = out.len() - end;
                out[length_at + 1..].rotate_right(further_bytes);
            }
        }
        Some(())
    }
}
