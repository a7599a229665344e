//! A stored key as an object of KMIP: its type, its value and its attributes.

mod attribute;
mod material;
pub(super) mod rules;
mod view;

pub(super) use self::attribute::Attribute;
pub(super) use self::material::{Material, aes_type, encode_object, object_type_of};
pub(super) use self::view::{attributes_of, find_value, unique_identifier};
