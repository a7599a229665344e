//! Copies the fields of a newer version from a record into the record's replacement.
//!
//! prost drops unknown fields while decoding a message. So a node that decodes, changes and
//! encodes a record would erase the fields of a newer version. [`UnknownFields`] repairs the loss
//! on the encoded bytes: each message of the replacement gets the unknown fields of its
//! *predecessor*, the message that describes the same object in the old record. The predecessor is
//!
//! - for a type in `IDENTITIES`, the message with equal identity fields, anywhere in the record;
//! - for another element of a list, the element of the same list with an equal field 1;
//! - for all other messages, the message in the same place.
//!
//! The unknown fields of a removed message disappear, and an added message has no unknown fields.

use prost::encoding::{DecodeContext, WireType, decode_key, encode_key, encode_varint, skip_field};

use crate::schema::Schema;

/// The numbers of the fields that identify a message within its record.
const IDENTITIES: &[(&str, &[u32])] = &[
    ("conclave.record.v1.Admission", &[2]),
    ("conclave.record.v1.DomainKeyWrap", &[1, 2]),
    ("conclave.record.v1.Drill", &[1]),
    ("conclave.record.v1.OperatorShareProof", &[1, 2]),
    ("conclave.record.v1.TemporaryRole", &[1, 2]),
    ("conclave.record.v1.Totp", &[1]),
    ("conclave.seal.v1.SignedApproval", &[1, 2]),
    // These messages move into or out of the field `pending` or `previous`.
    ("conclave.record.v1.BackingKey", &[4]),
    ("conclave.record.v1.OperatorKey", &[1]),
    ("conclave.record.v1.ShareEpoch", &[1]),
    // The field `deleted`: a deletion must leave nothing but the name.
    ("conclave.record.v1.Principal", &[9]),
    ("conclave.record.v1.Role", &[4]),
];

/// prost's own limit on nested messages. Protects the stack from a forged record.
const DEPTH_MAX: u32 = 100;

/// An encoded record with at least one unknown field.
pub struct UnknownFields<'a>(Message<'a>);

impl<'a> UnknownFields<'a> {
    /// Returns `None` if `record` has no unknown field, or is malformed.
    pub fn find(schema: &'static Schema, record: &'a [u8]) -> Option<Self> {
        let record = Message::parse(schema, record, 0)?;
        record.search(&|message| message.unknown().next().is_some())?;
        Some(Self(record))
    }

    /// Returns `replacement` with the unknown fields. `None` if `replacement` is malformed.
    pub fn copy_into(&self, replacement: &[u8]) -> Option<Vec<u8>> {
        let replacement = Message::parse(self.0.schema, replacement, 0)?;
        let predecessor = self.find_predecessor(&replacement, [&self.0].into_iter(), false);
        Some(self.merge(&replacement, predecessor))
    }

    fn merge(&self, message: &Message<'_>, predecessor: Option<&Message<'a>>) -> Vec<u8> {
        let mut merged = Vec::new();
        for field in &message.fields {
            let Some(nested) = &field.nested else {
                merged.extend_from_slice(field.encoded);
                continue;
            };
            let in_same_place = predecessor.into_iter().flat_map(|old| old.numbered(field.number));
            let in_same_place = in_same_place.filter_map(|old| old.nested.as_ref());
            let is_element = message.schema.field(field.number).is_some_and(|it| it.is_list);
            let nested =
                self.merge(nested, self.find_predecessor(nested, in_same_place, is_element));
            encode_key(field.number, WireType::LengthDelimited, &mut merged);
            encode_varint(nested.len() as u64, &mut merged);
            merged.extend_from_slice(&nested);
        }
        for field in predecessor.into_iter().flat_map(Message::unknown) {
            // Re-encryption copies the whole plaintext, so the replacement may have the field.
            if message.numbered(field.number).next().is_none() {
                merged.extend_from_slice(field.encoded);
            }
        }
        merged
    }

    fn find_predecessor<'s>(
        &'s self,
        message: &Message<'_>,
        mut in_same_place: impl Iterator<Item = &'s Message<'a>>,
        is_element: bool,
    ) -> Option<&'s Message<'a>> {
        match IDENTITIES.iter().find(|(name, _)| *name == message.schema.name) {
            Some((_, identity)) => self.0.search(&|old| old.agrees_with(message, identity)),
            None if is_element => in_same_place.find(|old| old.agrees_with(message, &[1])),
            None => in_same_place.next(),
        }
    }
}

/// An encoded message, split into fields.
struct Message<'a> {
    schema: &'static Schema,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    number: u32,
    /// With the field's key.
    encoded: &'a [u8],
    /// The value, if the schema knows the field as a message.
    nested: Option<Message<'a>>,
}

impl<'a> Message<'a> {
    fn parse(schema: &'static Schema, mut rest: &'a [u8], depth: u32) -> Option<Self> {
        if depth > DEPTH_MAX {
            return None;
        }
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let start = rest;
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            let mut value = rest;
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
            let nested = match schema.field(number).and_then(|field| field.message()) {
                Some(schema) if wire_type == WireType::LengthDelimited => {
                    let len = prost::decode_length_delimiter(&mut value).ok()?;
                    Some(Self::parse(schema, value.get(..len)?, depth + 1)?)
                }
                _ => None,
            };
            fields.push(Field { number, encoded: &start[..start.len() - rest.len()], nested });
        }
        Some(Self { schema, fields })
    }

    fn numbered(&self, number: u32) -> impl Iterator<Item = &Field<'a>> {
        self.fields.iter().filter(move |field| field.number == number)
    }

    fn unknown(&self) -> impl Iterator<Item = &Field<'a>> {
        self.fields.iter().filter(|field| self.schema.is_unknown(field.number))
    }

    /// Whether both messages have the same type, and equal fields with these `numbers`.
    fn agrees_with(&self, other: &Message<'_>, numbers: &[u32]) -> bool {
        self.schema.name == other.schema.name
            && numbers.iter().all(|&number| {
                let own = self.numbered(number).map(|field| field.encoded);
                own.eq(other.numbered(number).map(|field| field.encoded))
            })
    }

    /// The first match among this message and all nested messages.
    fn search(&self, is_wanted: &dyn Fn(&Self) -> bool) -> Option<&Self> {
        if is_wanted(self) {
            return Some(self);
        }
        self.fields.iter().find_map(|field| field.nested.as_ref()?.search(is_wanted))
    }
}
