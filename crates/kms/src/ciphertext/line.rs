//! A ciphertext as a line of text, for `conclave re-encrypt --lines`.
//!
//! A line is base64 or hex, alone or as the field `ciphertext` of a JSON object. The object may have
//! the pairs of an encryption context in the field `context`, and any other fields. A line may also be
//! a column as a database exports it: hex with a prefix, a value with escaped line breaks, or a null.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::params::CIPHERTEXT_BYTES_MAX;

/// The longest line: room for a ciphertext, its context and the other fields of a record.
pub const LINE_BYTES_MAX: usize = 128 << 10;

/// Plain hex, PostgreSQL's `bytea`, the same as `COPY` escapes it, and MySQL's and SQL Server's form.
const HEX_PREFIXES: [&str; 4] = ["", r"\x", r"\\x", "0x"];
/// The line breaks within a value, also as `COPY` escapes them. Each comes before its own suffix.
const LINE_BREAKS: [&str; 4] = ["\r\n", "\n", r"\r\n", r"\n"];
/// The lines of a row without a value. No ciphertext is this short.
const NULLS: [&str; 3] = [r"\N", "NULL", "null"];

/// A parsed line.
pub struct CiphertextLine<'a> {
    /// The decoded bytes.
    pub ciphertext: Vec<u8>,
    /// The pairs in the field `context`.
    pub context: BTreeMap<String, String>,
    text: &'a str,
    /// The place of the encoded ciphertext in `text`.
    place: Range<usize>,
    is_json: bool,
    encoding: Encoding,
    wrapping: Wrapping,
}

#[derive(Clone, Copy)]
enum Encoding {
    Base64,
    Hex { prefix: &'static str, is_uppercase: bool },
}

/// The line breaks within an encoded ciphertext.
#[derive(Default)]
struct Wrapping {
    line_break: &'static str,
    /// The characters between two breaks. `None` if the value is in one piece.
    width: Option<usize>,
    ends_with_break: bool,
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
        "the line is not a JSON object with a string or null as `ciphertext`, and optionally with an object of strings as `context`"
    )]
    NotObject,
    #[error("the ciphertext is neither base64 nor hex")]
    NotEncoded,
    #[error("the ciphertext is from the transit API; use `bao write transit/rewrap/NAME`")]
    Transit,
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
    /// Parses a line, with or without its line end. Returns `None` for a null.
    ///
    /// # Errors
    /// If the line has none of the forms, or is too long.
    pub fn parse(line: &'a [u8]) -> Result<Option<Self>, LineError> {
        if line.len() > LINE_BYTES_MAX {
            return Err(LineError::TooLong);
        }
        let text = str::from_utf8(line).map_err(|_| LineError::NotText)?;
        let trimmed = text.trim();
        let is_json = trimmed.starts_with('{');
        let (written, encoded, context) = if is_json {
            let object: LineObject<'_> =
                serde_json::from_str(trimmed).map_err(|_| LineError::NotObject)?;
            let quoted = object.ciphertext.get();
            let encoded: Option<String> =
                serde_json::from_str(quoted).map_err(|_| LineError::NotObject)?;
            let Some(encoded) = encoded else { return Ok(None) };
            (&quoted[1..quoted.len() - 1], encoded, object.context.unwrap_or_default())
        } else if NULLS.contains(&trimmed) {
            return Ok(None);
        } else {
            (trimmed, trimmed.to_owned(), BTreeMap::new())
        };
        if encoded.starts_with("vault:v") {
            return Err(LineError::Transit);
        }
        let (joined, wrapping) = Wrapping::remove(encoded);
        let (ciphertext, encoding) = Encoding::decode(&joined).ok_or(LineError::NotEncoded)?;
        if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
            return Err(LineError::TooLarge);
        }
        // `written` is a part of `text`.
        let start = written.as_ptr().addr() - text.as_ptr().addr();
        let place = start..start + written.len();
        Ok(Some(Self { ciphertext, context, text, place, is_json, encoding, wrapping }))
    }

    /// The line with another ciphertext in the same form. All other bytes stay as they are.
    pub fn with_ciphertext(&self, ciphertext: &[u8]) -> String {
        let mut encoded = self.wrapping.apply(&self.encoding.encode(ciphertext));
        if self.is_json {
            encoded = encoded.replace('\\', r"\\").replace('\r', r"\r").replace('\n', r"\n");
        }
        [&self.text[..self.place.start], &encoded, &self.text[self.place.end..]].concat()
    }
}

/// Decodes base64, or hex with or without the prefix of a database.
pub fn decode_base64_or_hex(text: &str) -> Option<Vec<u8>> {
    Encoding::decode(text).map(|(bytes, _)| bytes)
}

impl Encoding {
    fn decode(text: &str) -> Option<(Vec<u8>, Self)> {
        // A ciphertext has at least 64 bytes, so its base64 is practically never valid hex.
        for prefix in HEX_PREFIXES {
            if let Some(digits) = text.strip_prefix(prefix)
                && let Ok(bytes) = hex::decode(digits)
            {
                let is_uppercase = digits.bytes().any(|digit| digit.is_ascii_uppercase())
                    && !digits.bytes().any(|digit| digit.is_ascii_lowercase());
                return Some((bytes, Self::Hex { prefix, is_uppercase }));
            }
        }
        Some((STANDARD.decode(text).ok()?, Self::Base64))
    }

    fn encode(self, bytes: &[u8]) -> String {
        match self {
            Self::Base64 => STANDARD.encode(bytes),
            Self::Hex { prefix, is_uppercase } => {
                let digits =
                    if is_uppercase { hex::encode_upper(bytes) } else { hex::encode(bytes) };
                format!("{prefix}{digits}")
            }
        }
    }
}

impl Wrapping {
    /// Returns `text` without its line breaks, and how to put them back.
    fn remove(text: String) -> (String, Self) {
        let Some(line_break) = LINE_BREAKS.into_iter().find(|it| text.contains(*it)) else {
            return (text, Self::default());
        };
        let body = text.strip_suffix(line_break);
        let width = body.unwrap_or(text.as_str()).find(line_break).filter(|width| *width > 0);
        (text.replace(line_break, ""), Self { line_break, width, ends_with_break: body.is_some() })
    }

    fn apply(&self, text: &str) -> String {
        let mut wrapped = String::new();
        for (index, character) in text.char_indices() {
            if index > 0 && self.width.is_some_and(|width| index.is_multiple_of(width)) {
                wrapped.push_str(self.line_break);
            }
            wrapped.push(character);
        }
        if self.ends_with_break {
            wrapped.push_str(self.line_break);
        }
        wrapped
    }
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
            let parsed = CiphertextLine::parse(line.as_bytes()).unwrap().unwrap();
            assert_eq!(parsed.ciphertext, [255, 255]);
            assert_eq!(parsed.with_ciphertext(&[1, 2, 3]), changed);
        }
        let bound =
            CiphertextLine::parse(br#"{"context":{"a":"b"},"ciphertext":"00"}"#).unwrap().unwrap();
        assert_eq!(bound.context, [("a".to_owned(), "b".to_owned())].into());
    }

    #[test]
    fn an_exported_column_keeps_its_form() {
        for (line, changed) in [
            (r"\xfffefd", r"\x0a0b0c0d"),
            (r"\\xfffefd", r"\\x0a0b0c0d"),
            ("0xFFFEFD\n", "0x0A0B0C0D\n"),
            ("FFFEFD", "0A0B0C0D"),
            (r"//7\n9", r"Cgs\nMDQ\n=="),
            (r#"{"ciphertext":"\\xfffefd"}"#, r#"{"ciphertext":"\\x0a0b0c0d"}"#),
            (r#"{"ciphertext":"//7\n9"}"#, r#"{"ciphertext":"Cgs\nMDQ\n=="}"#),
            (r#"{"ciphertext":"//7\\n9"}"#, r#"{"ciphertext":"Cgs\\nMDQ\\n=="}"#),
            (r#"{"ciphertext":"//7\r\n9\r\n"}"#, r#"{"ciphertext":"Cgs\r\nMDQ\r\n==\r\n"}"#),
            (r#"{"ciphertext":"//79\n"}"#, r#"{"ciphertext":"CgsMDQ==\n"}"#),
            (r#"{"ciphertext":"\n//79"}"#, r#"{"ciphertext":"CgsMDQ=="}"#),
        ] {
            let parsed = CiphertextLine::parse(line.as_bytes()).unwrap().unwrap();
            assert_eq!(parsed.ciphertext, [255, 254, 253], "{line}");
            assert_eq!(parsed.with_ciphertext(&[10, 11, 12, 13]), changed);
        }
    }

    #[test]
    fn a_null_has_no_ciphertext() {
        for line in ["\\N\n", "NULL\r\n", "null", r#"{"id": 2, "ciphertext" : null }"#] {
            assert!(CiphertextLine::parse(line.as_bytes()).unwrap().is_none(), "{line}");
        }
    }

    #[test]
    fn a_line_in_no_form_is_refused() {
        for (line, error) in [
            (&b"\xff"[..], LineError::NotText),
            (b"vault:v1:AAAA", LineError::Transit),
            (br"\x//8=", LineError::NotEncoded),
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
