//! Plays a newer version: gives every message of a record a unique *label*, in an unknown field.

use std::collections::BTreeMap;

use conclave_proto::schema::Schema;
use prost::encoding::{self, DecodeContext, decode_key, decode_varint, skip_field};

const LABEL_FIELD: u32 = 900;

/// The type of the message with each label.
pub(crate) type Labels = BTreeMap<u64, &'static str>;

/// Labels the messages that have no label yet, and adds the new labels to `given`.
pub(crate) fn add_labels(schema: &'static Schema, message: &[u8], given: &mut Labels) -> Vec<u8> {
    let (mut labelled, mut has_label) = (Vec::new(), false);
    for (number, encoded, mut value) in split(message) {
        has_label |= number == LABEL_FIELD;
        match schema.field(number).and_then(|field| field.message()) {
            Some(nested) => {
                decode_varint(&mut value).unwrap();
                encoding::bytes::encode(number, &add_labels(nested, value, given), &mut labelled);
            }
            None => labelled.extend_from_slice(encoded),
        }
    }
    if !has_label {
        let label = given.len() as u64;
        given.insert(label, short_name(schema));
        encoding::uint64::encode(LABEL_FIELD, &label, &mut labelled);
    }
    labelled
}

/// The labels in a message and its nested messages. Panics if a label appears twice.
pub(crate) fn read_labels(schema: &'static Schema, message: &[u8], found: &mut Labels) {
    for (number, _, mut value) in split(message) {
        if number == LABEL_FIELD {
            let label = decode_varint(&mut value).unwrap();
            assert_eq!(found.insert(label, short_name(schema)), None, "a label was copied");
        } else if let Some(nested) = schema.field(number).and_then(|field| field.message()) {
            decode_varint(&mut value).unwrap();
            read_labels(nested, value, found);
        }
    }
}

/// The types of the messages whose labels are missing in `after`, sorted.
pub(crate) fn lost(before: &Labels, after: &Labels) -> Vec<&'static str> {
    let lost = before.iter().filter(|(label, name)| after.get(label) != Some(name));
    let mut lost: Vec<_> = lost.map(|(_, name)| *name).collect();
    lost.sort_unstable();
    lost
}

fn short_name(schema: &Schema) -> &'static str {
    schema.name.rsplit('.').next().unwrap()
}

/// The number, the whole encoding and the value of each field.
fn split(mut rest: &[u8]) -> Vec<(u32, &[u8], &[u8])> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        let (number, wire_type) = decode_key(&mut rest).unwrap();
        let value = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).unwrap();
        let before_rest = |bytes: &[u8]| bytes.len() - rest.len();
        fields.push((number, &start[..before_rest(start)], &value[..before_rest(value)]));
    }
    fields
}
