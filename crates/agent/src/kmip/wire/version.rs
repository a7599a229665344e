//! The versions of the protocol.

use super::failure::Result;
use super::fields::Fields;
use super::tag::Tag;
use super::ttlv::Item;

/// A version that the agent speaks. The number is the minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::kmip) enum Version {
    V1_0 = 0,
    V1_1 = 1,
    V1_2 = 2,
    V1_3 = 3,
    V1_4 = 4,
}

impl Version {
    /// In the order of preference.
    pub(in crate::kmip) const ALL: [Self; 5] =
        [Self::V1_4, Self::V1_3, Self::V1_2, Self::V1_1, Self::V1_0];

    /// `None` for a well-formed version that the agent does not speak.
    pub(in crate::kmip) fn parse(fields: Fields<'_>) -> Result<Option<Self>> {
        let major: i32 = fields.required(Tag::PROTOCOL_VERSION_MAJOR)?;
        let minor: i32 = fields.required(Tag::PROTOCOL_VERSION_MINOR)?;
        Ok(Self::ALL.into_iter().find(|version| major == 1 && minor == *version as i32))
    }

    pub(in crate::kmip) fn to_item(self) -> Item {
        let major = Item::new(Tag::PROTOCOL_VERSION_MAJOR, 1_i32);
        let minor = Item::new(Tag::PROTOCOL_VERSION_MINOR, self as i32);
        Item::new(Tag::PROTOCOL_VERSION, vec![major, minor])
    }
}
