//! A ciphertext as a line of text, for `conclave re-encrypt --lines`.
//!
//! A line is base64 or hex, alone or as the field `ciphertext` of a JSON object. The object may have
//! the pairs of an encryption context in the field `context`, and any other fields.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::params::CIPHERTEXT_BYTES_MAX;

/// The longest line: room for a ciphertext, its context and the other fields of a record.
pub const LINE_BYTES_MAX: usize = 128 << 10;

/// A parsed line.
pub struct CiphertextLine<'a> {
    /// The decoded bytes.
    pub ciphertext: Vec<u8>,
    /// The pairs in the field `context`.
    pub context: BTreeMap<String, String>,
    text: &'a str,
    /// The place of the encoded ciphertext in `text`.
    place: Range<usize>,
    is_hex: bool,
}

/// Why a line is refused. The messages quote nothing of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LineError {
    #[error("the line is longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the line is not UTF-8")]
    NotText,
    #[error(
        "the line is not a JSON object with the string `ciphertext`, and optionally with an object of strings as `context`"
    )]
    NotObject,
    #[error("the ciphertext is neither base64 nor hex")]
    NotEncoded,
    #[error("the ciphertext has more than {CIPHERTEXT_BYTES_MAX} bytes")]
    TooLarge,
}

#[derive(Deserialize)]
struct LineObject<'a> {
    #[serde(borrow)]
    ciphertext: &'a RawValue,
    context: Option<BTreeMap<String, String>>,
}

impl<'a> CiphertextLine<'a> {
    /// Parses a line, with or without its line end.
    ///
    /// # Errors
    /// If the line has none of the forms, or is too long.
    pub fn parse(line: &'a [u8]) -> Result<Self, LineError> {
        if line.len() > LINE_BYTES_MAX {
            return Err(LineError::TooLong);
        }
        let text = str::from_utf8(line).map_err(|_| LineError::NotText)?;
        let (written, encoded, context) = match text.trim() {
            json if json.starts_with('{') => parse_object(json).ok_or(LineError::NotObject)?,
            bare => (bare, bare.to_owned(), BTreeMap::new()),
        };
        // A ciphertext has at least 64 bytes, so its base64 is practically never valid hex.
        let (ciphertext, is_hex) = match hex::decode(&encoded) {
            Ok(bytes) => (bytes, true),
            Err(_) => (STANDARD.decode(&encoded).map_err(|_| LineError::NotEncoded)?, false),
        };
        if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
            return Err(LineError::TooLarge);
        }
        // `written` is a part of `text`.
        let start = written.as_ptr().addr() - text.as_ptr().addr();
        Ok(Self { ciphertext, context, text, place: start..start + written.len(), is_hex })
    }

    /// The line with another ciphertext in the same encoding. All other bytes stay as they are.
    pub fn with_ciphertext(&self, ciphertext: &[u8]) -> String {
        let encoded =
            if self.is_hex { hex::encode(ciphertext) } else { STANDARD.encode(ciphertext) };
        [&self.text[..self.place.start], &encoded, &self.text[self.place.end..]].concat()
    }
}

/// The ciphertext as written between its quotes, the same text without escapes, and the context.
fn parse_object(json: &str) -> Option<(&str, String, BTreeMap<String, String>)> {
    let object: LineObject<'_> = serde_json::from_str(json).ok()?;
    let quoted = object.ciphertext.get();
    let written = quoted.strip_prefix('"')?.strip_suffix('"')?;
    Some((written, serde_json::from_str(quoted).ok()?, object.context.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ciphertext_of_a_line_changes() {
        for (line, changed) in [
            (" //8=\n", " AQID\n"),
            ("ffFF", "010203"),
            (
                r#"{"id": 1.10, "old":"//8=", "ciphertext" : "\/\/8=", "context": null}"#,
                r#"{"id": 1.10, "old":"//8=", "ciphertext" : "AQID", "context": null}"#,
            ),
        ] {
            let parsed = CiphertextLine::parse(line.as_bytes()).unwrap();
            assert_eq!(parsed.ciphertext, [255, 255]);
            assert_eq!(parsed.with_ciphertext(&[1, 2, 3]), changed);
        }
        let bound = CiphertextLine::parse(br#"{"context":{"a":"b"},"ciphertext":"00"}"#).unwrap();
        assert_eq!(bound.context, [("a".to_owned(), "b".to_owned())].into());
    }

    #[test]
    fn a_line_in_no_form_is_refused() {
        for (line, error) in [
            (&b"\xff"[..], LineError::NotText),
            (b"vault:v1:AAAA", LineError::NotEncoded),
            (br#"{"Ciphertext":"00"}"#, LineError::NotObject),
            (br#"{"ciphertext":0}"#, LineError::NotObject),
            (br#"{"ciphertext":"00","ciphertext":"01"}"#, LineError::NotObject),
            (br#"{"ciphertext":"00","context":{"a":1}}"#, LineError::NotObject),
            (&[b'0'; 2 * CIPHERTEXT_BYTES_MAX + 2], LineError::TooLarge),
            (&vec![b' '; LINE_BYTES_MAX + 1], LineError::TooLong),
        ] {
            assert_eq!(CiphertextLine::parse(line).err(), Some(error));
        }
    }
}
