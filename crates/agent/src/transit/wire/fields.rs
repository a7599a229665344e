//! The parameters of a request.
//!
//! Vault converts between strings, numbers and booleans, and its clients rely on that. Reading a
//! field removes the field, so the rest can be reported as ignored. Values stay unparsed until they
//! are read, so the memory for a body is proportional to its size.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::{RawValue, to_raw_value};

use super::reply::{Result, invalid};
use super::versioned::from_base64;

const FIELDS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
/// Each item is a call to the cluster, with an audit entry.
const BATCH_ITEMS_MAX: usize = 1_000;

/// The unread fields of a body, of a query, or of an item of a batch.
#[derive(Default)]
pub(crate) struct Fields {
    values: BTreeMap<String, Box<RawValue>>,
    ignored: BTreeSet<String>,
}

impl Fields {
    /// Parses a JSON object.
    pub(crate) fn from_body(body: &[u8]) -> Result<Self> {
        match body.trim_ascii() {
            b"" | b"null" => Ok(Self::default()),
            [b'{', ..] => {
                let mut parser = serde_json::Deserializer::from_slice(body);
                let fields = parser
                    .deserialize_map(ObjectVisitor)
                    .and_then(|fields| parser.end().map(|()| fields));
                fields.map_err(|error| invalid(format!("failed to parse JSON input: {error}")))
            }
            // The parser's own message would quote the input.
            _ => Err(invalid("failed to parse JSON input: expected an object")),
        }
    }

    /// Parses a query, or a form in the body.
    pub(crate) fn from_form(form: &[u8]) -> Result<Self> {
        let mut fields = Self::default();
        for (name, value) in url::form_urlencoded::parse(form) {
            let value = to_raw_value(&value).expect("a string is JSON");
            fields.insert(name.into_owned(), value).map_err(invalid)?;
        }
        Ok(fields)
    }

    /// Whether the field has a value other than `null` and `""`.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|value| !matches!(value.get(), "null" | "\"\""))
    }

    /// `None` for an absent or empty field.
    pub(crate) fn text(&mut self, name: &str) -> Result<Option<String>> {
        Ok(self.scalar(name)?.filter(|text| !text.is_empty()))
    }

    /// Decodes base64. An empty field has zero bytes.
    pub(crate) fn bytes(&mut self, name: &str) -> Result<Option<Vec<u8>>> {
        let decode = |text: String| {
            from_base64(&text).ok_or_else(|| {
                let hint = match text.bytes().find(|byte| b" -_".contains(byte)) {
                    Some(b' ') => "; it has a space, so encode it, and in a form write + as %2B",
                    Some(_) => "; it has - or _, so encode it with the alphabet that has + and /",
                    None => "",
                };
                invalid(format!("{name} is not base64 with padding{hint}"))
            })
        };
        self.scalar(name)?.map(decode).transpose()
    }

    pub(crate) fn number(&mut self, name: &str) -> Result<Option<u32>> {
        let parse = |text: String| {
            parse_number(&text).ok_or_else(|| {
                invalid(format!("{name} must be a whole number from 0 to {}", u32::MAX))
            })
        };
        self.text(name)?.map(parse).transpose()
    }

    /// `None` stands for the latest version.
    pub(crate) fn key_version(&mut self) -> Result<Option<u32>> {
        Ok(self.number("key_version")?.filter(|version| *version != 0))
    }

    pub(crate) fn flag(&mut self, name: &str) -> Result<Option<bool>> {
        match self.text(name)?.map(|text| text.to_ascii_lowercase()).as_deref() {
            None => Ok(None),
            Some("true" | "t" | "1") => Ok(Some(true)),
            Some("false" | "f" | "0") => Ok(Some(false)),
            Some(_) => Err(invalid(format!("{name} must be true or false"))),
        }
    }

    /// Fails if the field has a value.
    pub(crate) fn refuse(&self, name: &str, reason: &str) -> Result<()> {
        if self.has(name) { Err(invalid(format!("{name} is refused: {reason}"))) } else { Ok(()) }
    }

    /// Fails if the field is true.
    pub(crate) fn refuse_flag(&mut self, name: &str, reason: &str) -> Result<()> {
        match self.flag(name)? {
            Some(true) => Err(invalid(format!("{name} is refused: {reason}"))),
            _ => Ok(()),
        }
    }

    /// Fails if there is a context or associated data, which would bind nothing.
    pub(crate) fn refuse_context(&self, reason: &str) -> Result<()> {
        self.refuse("context", reason)?;
        self.refuse("associated_data", reason)
    }

    /// The items of `batch_input`: at least one.
    pub(crate) fn batch(&mut self) -> Result<Option<Vec<Self>>> {
        let Some(list) = self.values.remove("batch_input").filter(|list| list.get() != "null")
        else {
            return Ok(None);
        };
        let items = serde_json::Deserializer::from_str(list.get()).deserialize_seq(ListVisitor);
        let items = items.ok().filter(|items| !items.is_empty());
        let items = items.ok_or_else(|| {
            invalid(format!("batch_input must be a list of 1 to {BATCH_ITEMS_MAX} objects"))
        })?;
        items
            .iter()
            .map(|item| Self::from_body(item.get().as_bytes()))
            .collect::<Result<_>>()
            .map(Some)
    }

    /// Adds the unread fields of `other` to [`Self::unread`].
    pub(crate) fn add_unread(&mut self, other: &Self) {
        let room = FIELDS_MAX.saturating_sub(self.ignored.len());
        self.ignored.extend(other.unread().into_iter().take(room).map(str::to_owned));
    }

    /// The names of the fields that have a value, but no effect.
    pub(crate) fn unread(&self) -> Vec<&str> {
        self.values
            .keys()
            .filter(|name| self.has(name))
            .chain(&self.ignored)
            .map(String::as_str)
            .collect()
    }

    fn scalar(&mut self, name: &str) -> Result<Option<String>> {
        let Some(value) = self.values.remove(name) else { return Ok(None) };
        let malformed = || invalid(format!("{name} must be a string, a number or a boolean"));
        match value.get().as_bytes() {
            // Go writes an empty slice of bytes as `null`.
            b"null" => Ok(Some(String::new())),
            [b'"', ..] => serde_json::from_str(value.get()).map_err(|_| malformed()),
            [b'[' | b'{', ..] => Err(malformed()),
            _ => Ok(Some(value.get().to_owned())),
        }
    }

    fn insert(&mut self, name: String, value: Box<RawValue>) -> Result<(), String> {
        if self.values.len() == FIELDS_MAX || name.len() > NAME_BYTES_MAX {
            return Err(format!(
                "more than {FIELDS_MAX} fields, or a name of more than {NAME_BYTES_MAX} bytes"
            ));
        }
        if self.values.contains_key(&name) {
            return Err(format!("the field {name} appears twice"));
        }
        self.values.insert(name, value);
        Ok(())
    }
}

/// Takes Go's prefixes and booleans, as Vault does. Unlike there, a leading zero is not octal.
fn parse_number(text: &str) -> Option<u32> {
    match text.split_at_checked(2) {
        _ if text == "true" => Some(1),
        _ if text == "false" => Some(0),
        Some(("0x" | "0X", digits)) => u32::from_str_radix(digits, 16).ok(),
        Some(("0o" | "0O", digits)) => u32::from_str_radix(digits, 8).ok(),
        Some(("0b" | "0B", digits)) => u32::from_str_radix(digits, 2).ok(),
        _ => text.parse().ok(),
    }
}

struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
        let mut fields = Fields::default();
        while let Some((name, value)) = map.next_entry()? {
            fields.insert(name, value).map_err(A::Error::custom)?;
        }
        Ok(fields)
    }
}

struct ListVisitor;

impl<'de> Visitor<'de> for ListVisitor {
    type Value = Vec<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            if items.len() == BATCH_ITEMS_MAX {
                return Err(A::Error::custom("too many items"));
            }
            items.push(item);
        }
        Ok(items)
    }
}
