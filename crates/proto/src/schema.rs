//! The field numbers of every message, as this version knows them.

use std::ops::Range;

#[allow(clippy::single_range_in_vec_init, reason = "generated lists of reserved ranges")]
static SCHEMAS: &[Schema] = include!(concat!(env!("OUT_DIR"), "/schema.rs"));

/// The fields of a message.
#[derive(Debug)]
pub struct Schema {
    /// With the package, for example `conclave.record.v1.Key`.
    pub name: &'static str,
    /// In the order of the `.proto` file.
    pub fields: &'static [Field],
    reserved: &'static [Range<u32>],
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    /// The number on the wire.
    pub number: u32,
    /// Whether the field is `repeated`.
    pub is_list: bool,
    /// The position of the field's message type in `SCHEMAS`.
    nested: Option<usize>,
}

impl Schema {
    /// Looks up a message by its name with the package.
    pub fn find(name: &str) -> Option<&'static Schema> {
        SCHEMAS.iter().find(|schema| schema.name == name)
    }

    /// Returns `None` for an unknown or reserved number.
    pub fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.number == number)
    }

    /// Whether only a newer version can have written the field. A reserved number belongs to an
    /// older version.
    pub fn is_unknown(&self, number: u32) -> bool {
        self.field(number).is_none() && !self.reserved.iter().any(|range| range.contains(&number))
    }
}

impl Field {
    /// The type of the field, if the type is a message.
    pub fn message(&self) -> Option<&'static Schema> {
        self.nested.map(|position| &SCHEMAS[position])
    }
}
