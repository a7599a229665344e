//! Reads the fields of a structure by tag and type.

use super::failure::{Reason, Result};
use super::tag::Tag;
use super::ttlv::{Item, Value};

/// The content of a structure. The order of the fields does not matter, because clients differ.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::kmip) struct Fields<'a>(pub(in crate::kmip) &'a [Item]);

impl<'a> Fields<'a> {
    pub(in crate::kmip) fn required<T: FromValue<'a>>(self, tag: Tag) -> Result<T> {
        let missing = || Reason::InvalidMessage.because(format!("the field '{tag}' is missing"));
        self.optional(tag)?.ok_or_else(missing)
    }

    pub(in crate::kmip) fn optional<T: FromValue<'a>>(self, tag: Tag) -> Result<Option<T>> {
        let mut values = self.repeated(tag)?;
        if values.len() > 1 {
            return Err(Reason::InvalidMessage.because(format!("the field '{tag}' is repeated")));
        }
        Ok(values.pop())
    }

    pub(in crate::kmip) fn repeated<T: FromValue<'a>>(self, tag: Tag) -> Result<Vec<T>> {
        let wrong =
            || Reason::InvalidMessage.because(format!("the field '{tag}' has a wrong type"));
        let items = self.0.iter().filter(|item| item.tag == tag);
        items.map(|item| T::from_value(&item.value).ok_or_else(wrong)).collect()
    }

    pub(in crate::kmip) fn has(self, tag: Tag) -> bool {
        self.0.iter().any(|item| item.tag == tag)
    }

    /// Refuses all other fields of the standard, because each would ask for something that the agent
    /// does not do. Vendors' fields are ignored, as the standard demands.
    pub(in crate::kmip) fn allow_only(self, tags: &[Tag]) -> Result<()> {
        match self.0.iter().find(|item| item.tag.is_standard() && !tags.contains(&item.tag)) {
            Some(Item { tag, .. }) => Err(Reason::FeatureNotSupported
                .because(format!("the agent does not support the field '{tag}' here"))),
            None => Ok(()),
        }
    }
}

/// The Rust type of a TTLV type.
pub(in crate::kmip) trait FromValue<'a>: Sized {
    fn from_value(value: &'a Value) -> Option<Self>;
}

macro_rules! from_value {
    ($($type:ty, $pattern:pat => $result:expr;)*) => {
        $(impl<'a> FromValue<'a> for $type {
            fn from_value(value: &'a Value) -> Option<Self> {
                if let $pattern = value { Some($result) } else { None }
            }
        })*
    };
}

from_value! {
    Fields<'a>, Value::Structure(items) => Fields(items);
    i32, Value::Integer(number) => *number;
    u32, Value::Enumeration(code) => *code;
    bool, Value::Boolean(flag) => *flag;
    &'a str, Value::Text(text) => text.as_str();
    &'a [u8], Value::Bytes(bytes) => bytes.as_slice();
}

impl<'a> FromValue<'a> for &'a Value {
    fn from_value(value: &'a Value) -> Option<Self> {
        Some(value)
    }
}
