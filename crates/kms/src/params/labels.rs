//! The description and tags of a key.

use std::collections::BTreeMap;

use conclave_proto::v1;

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{
    TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX, check_len, is_reserved_tag_key,
};
use crate::model::refusal::invalid::{Invalid, InvalidTags};

/// The maximum length of a description.
pub const DESCRIPTION_BYTES_MAX: usize = 8192;
/// The maximum number of tags per key.
pub const TAGS_MAX: u32 = 50;
/// The maximum total size of a key's tags. Tags, description and versions must fit into a record.
pub const TAGS_BYTES_MAX: usize = 32 << 10;

/// The description of a key: at most 8192 bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Description(String);

impl Description {
    /// Checks the length.
    ///
    /// # Errors
    /// [`Invalid`] if the length is out of bounds.
    pub fn parse(text: String) -> Result<Self, Refusal> {
        check_len("description", text.len(), 0, DESCRIPTION_BYTES_MAX, "")?;
        Ok(Self(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Tags with distinct tag keys, sorted by tag key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tags(Vec<(String, String)>);

impl Tags {
    /// Validates and sorts pairs of tag key and value.
    ///
    /// # Errors
    /// [`InvalidTags`] or [`Invalid`].
    pub fn parse(tags: impl IntoIterator<Item = (String, String)>) -> Result<Self, Refusal> {
        let mut tags: Vec<_> = tags.into_iter().collect();
        if tags.len() > TAGS_MAX as usize {
            return Err(InvalidTags::TooMany.into());
        }
        for ((key, value), number) in tags.iter().zip(1..) {
            let field = |of: &str| format!("tags.{number}.member.{of}");
            check_tag_key(field("tagKey"), key)?;
            check_text(field("tagValue"), value, TAG_VALUE_CHARS_MAX)?;
            if is_reserved_tag_key(key) {
                return Err(InvalidTags::Reserved.into());
            }
        }
        let bytes = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
        check_len("tags", bytes, 0, TAGS_BYTES_MAX, "")?;
        tags.sort();
        if tags.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(InvalidTags::Repeated.into());
        }
        Ok(Self(tags))
    }

    pub(crate) fn parse_proto(tags: Vec<v1::Tag>) -> Result<Self, Refusal> {
        Self::parse(tags.into_iter().map(|tag| (tag.tag_key, tag.tag_value)))
    }

    /// Merges the new tags into `present`, replacing the values of equal tag keys. Refuses a result
    /// beyond the limits.
    pub(crate) fn merge_into(&self, present: &[(String, String)]) -> Result<Self, Refusal> {
        let all: BTreeMap<_, _> = present.iter().chain(&self.0).cloned().collect();
        Self::parse(all)
    }

    /// The tags in `present`, except the tags named in `keys`.
    pub(crate) fn without(present: &[(String, String)], keys: &TagKeys) -> Self {
        let stays = |(key, _): &&(String, String)| !keys.0.contains(key);
        Self(present.iter().filter(stays).cloned().collect())
    }

    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.0
    }
}

/// Distinct tag keys, sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagKeys(Vec<String>);

impl TagKeys {
    /// Validates and sorts tag keys. Duplicates are ignored.
    ///
    /// # Errors
    /// [`InvalidTags`] or [`Invalid`].
    pub fn parse(mut keys: Vec<String>) -> Result<Self, Refusal> {
        if keys.len() > TAGS_MAX as usize {
            return Err(InvalidTags::TooMany.into());
        }
        for (key, number) in keys.iter().zip(1..) {
            check_tag_key(format!("tagKeys.{number}.member"), key)?;
        }
        keys.sort();
        keys.dedup();
        Ok(Self(keys))
    }

    pub(crate) fn as_slice(&self) -> &[String] {
        &self.0
    }
}

/// The last tag key of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagKey(String);

impl TagKey {
    /// The inverse of [`TagKey::to_marker`]. Returns `None` for an invalid marker.
    pub(crate) fn from_marker(marker: &str) -> Option<Self> {
        // A character has up to four bytes, and a byte has two hex digits.
        if marker.len() > 2 * 4 * TAG_KEY_CHARS_MAX {
            return None;
        }
        let key = String::from_utf8(hex::decode(marker).ok()?).ok()?;
        (1..=TAG_KEY_CHARS_MAX).contains(&key.chars().count()).then_some(Self(key))
    }

    /// Encodes a tag key in hex, because markers allow only some characters.
    pub(crate) fn to_marker(key: &str) -> String {
        hex::encode(key)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

fn check_tag_key(field: String, key: &str) -> Result<(), Invalid> {
    check_text(field.clone(), key, TAG_KEY_CHARS_MAX)?;
    check_len(field, key.len(), 1, usize::MAX, "")
}

/// Accepts up to `max` characters. As in AWS KMS the error echoes the text, here truncated.
fn check_text(field: String, text: &str, max: usize) -> Result<(), Invalid> {
    const SHOWN_MAX: usize = 512;
    if text.chars().count() <= max {
        return Ok(());
    }
    let value = text.chars().take(SHOWN_MAX).collect();
    Err(Invalid::TooLongText { field, value, max })
}
