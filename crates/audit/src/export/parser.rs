//! Parses the lines of export files in both formats.
//!
//! Format 1, of commit b0f2417, has the same hashes and signatures. Two members of an entry have
//! other names, an export always begins at entry 0, and entries lack the fields about access.

use super::{Line, LineError};

/// The spelling of format 1, and then today's spelling.
const HEADER: [&str; 2] = [r#"{"conclave_export":1,"#, r#"{"conclave_export":2,"#];
/// A quote inside a JSON string is escaped, so these texts match only the names of members.
const RENAMED: [[&str; 2]; 2] =
    [[r#","writer":"#, r#","session":"#], [r#","sealed_sha256":"#, r#","ciphertext_sha256":"#]];

/// Parses each line in the format of the last header, so a line still has a single spelling.
#[derive(Debug, Default)]
pub struct LineParser {
    is_format_1: bool,
}

impl LineParser {
    /// Like [`Line::parse`]. Parsing a line twice gives the same result.
    ///
    /// # Errors
    /// If the line is malformed, or not canonical in the format of its export.
    pub fn parse(&mut self, bytes: &[u8]) -> Result<Line, LineError> {
        let [old_header, new_header] = HEADER.map(str::as_bytes);
        if let Some(rest) = bytes.strip_prefix(old_header) {
            self.is_format_1 = true;
            return match Line::parse(&[new_header, rest].concat())? {
                Line::Header(header) if header.start.size > 0 => Err(LineError::NotCanonical),
                line => Ok(line),
            };
        }
        self.is_format_1 &= !bytes.starts_with(new_header);
        match self.is_format_1 && bytes.starts_with(br#"{"index":"#) {
            true => parse_old_entry(bytes),
            false => Line::parse(bytes),
        }
    }
}

fn parse_old_entry(bytes: &[u8]) -> Result<Line, LineError> {
    let mut text = str::from_utf8(bytes).map_err(|_| LineError::NotCanonical)?.to_owned();
    for [old, new] in RENAMED {
        let at = text.find(old).ok_or(LineError::NotCanonical)?;
        text.replace_range(at..at + old.len(), new);
    }
    let line = Line::parse(text.as_bytes())?;
    let Line::Entry(exported) = &line else { return Err(LineError::NotCanonical) };
    let entry = &exported.entry;
    let is_old = entry.access_key_id.is_empty()
        && entry.roles.is_empty()
        && entry.checks.is_empty()
        && entry.approval.is_none()
        && entry.temporary_roles.is_empty();
    if is_old { Ok(line) } else { Err(LineError::NotCanonical) }
}
