//! Turns the bytes that editors and shells save into clean text.
//!
//! Each buffer gets its full capacity at once, because a growing buffer leaves copies of a secret.

use zeroize::Zeroizing;

/// The byte order mark in UTF-8.
pub(crate) const MARK: &[u8] = "\u{feff}".as_bytes();

/// The number of first bytes that [`Encoding::detect`] needs.
pub(crate) const DETECTION_BYTES: usize = 40;

const AGE: &str = "encrypted with age; decrypt the file first, with `age --decrypt`";
const UTF_32: &str = "in UTF-32; save the file as UTF-8";

/// The first bytes of files that people give in place of a text.
const OTHER_FORMATS: [(&[u8], &str); 11] = [
    (b"\xff\xfe\0\0", UTF_32),
    (b"\0\0\xfe\xff", UTF_32),
    (b"\x1f\x8b", "compressed with gzip; unpack the file first"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; unpack the file first"),
    (b"\xfd7zXZ\0", "compressed with xz; unpack the file first"),
    (b"PK\x03\x04", "a ZIP archive or an office document; give the plain text"),
    (b"{\\rtf", "rich text (RTF); save the file as plain text"),
    (b"%PDF-", "a PDF document; give the plain text"),
    (b"age-encryption.org/", AGE),
    (b"-----BEGIN AGE ENCRYPTED FILE-----", AGE),
    (b"version https://git-lfs.github.com/", "a pointer of Git LFS; run `git lfs pull`"),
];

/// Why bytes are not a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum TextError {
    #[error("the file is {0}")]
    OtherFormat(&'static str),
    #[error("the file is binary, not UTF-8 or UTF-16 text (line {line} has a zero byte)")]
    Binary { line: usize },
    #[error(
        "line {line} is not UTF-8 text, but perhaps Windows-1252 (ANSI); save the file as UTF-8"
    )]
    NotUtf8 { line: usize },
    #[error("the file begins as UTF-16, but is cut off or mixes encodings; save the file as UTF-8")]
    BrokenUtf16,
}

/// The clean form of a text in UTF-8 or UTF-16. Also removes the byte order marks between
/// concatenated files.
///
/// # Errors
/// If the bytes are no such text. A legacy code page is never guessed.
pub fn decode_text(file: &[u8]) -> Result<Zeroizing<String>, TextError> {
    let mut decoder = Decoder::new(Encoding::detect(file)?);
    let mut decoded = Zeroizing::new(Vec::with_capacity(Decoder::output_len_max(file.len())));
    decoder.push(file, &mut decoded)?;
    decoder.finish()?;
    let mut text = Zeroizing::new(String::with_capacity(decoded.len()));
    for (line, bytes) in (1..).zip(decoded.split_inclusive(|byte| *byte == b'\n')) {
        if bytes.contains(&0) {
            return Err(TextError::Binary { line });
        }
        let valid = str::from_utf8(without_marks(bytes));
        text.push_str(valid.map_err(|_| TextError::NotUtf8 { line })?);
    }
    Ok(text)
}

/// Decodes a text in which every character counts, such as a PIN. Only a first byte order mark is
/// removed, and only that mark selects UTF-16.
///
/// # Errors
/// If the bytes are neither UTF-8 nor marked UTF-16.
pub fn decode_verbatim(file: &[u8]) -> Result<Zeroizing<String>, TextError> {
    match str::from_utf8(file.strip_prefix(MARK).unwrap_or(file)) {
        Ok(text) => Ok(Zeroizing::new(text.to_owned())),
        Err(_) => decode_text(file),
    }
}

/// The ASCII characters of a PEM file. PEM has no others, so this removes byte order marks, decodes
/// UTF-16, and accepts comments in any code page, even if concatenated files mix these forms.
pub fn pem_text(file: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(Vec::with_capacity(file.len()));
    text.extend(file.iter().filter(|byte| (1..0x80).contains(*byte)));
    text
}

pub(crate) fn without_marks(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_prefix(MARK) {
        line = rest;
    }
    line
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Without a mark, UTF-16 shows by its zero bytes, because all our formats begin with ASCII.
    pub(crate) fn detect(start: &[u8]) -> Result<Self, TextError> {
        if let Some((_, format)) = OTHER_FORMATS.iter().find(|it| start.starts_with(it.0)) {
            return Err(TextError::OtherFormat(format));
        }
        Ok(match start {
            [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        })
    }
}

/// Converts a stream to UTF-8 with `\n` as line end. Does not validate UTF-8 input.
pub(crate) struct Decoder {
    encoding: Encoding,
    first_byte: Option<u8>,
    high_surrogate: Option<u16>,
    is_after_cr: bool,
}

impl Decoder {
    pub(crate) fn new(encoding: Encoding) -> Self {
        Self { encoding, first_byte: None, high_surrogate: None, is_after_cr: false }
    }

    /// Two bytes of UTF-16 give at most three bytes, and a pending pair gives four.
    pub(crate) fn output_len_max(input_len: usize) -> usize {
        input_len + input_len / 2 + 4
    }

    pub(crate) fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), TextError> {
        let to_unit = match self.encoding {
            Encoding::Utf8 => {
                self.push_utf8(bytes, out);
                return Ok(());
            }
            Encoding::Utf16Le => u16::from_le_bytes,
            Encoding::Utf16Be => u16::from_be_bytes,
        };
        for byte in bytes {
            match self.first_byte.take() {
                None => self.first_byte = Some(*byte),
                Some(first) => self.push_unit(to_unit([first, *byte]), out)?,
            }
        }
        Ok(())
    }

    pub(crate) fn finish(&self) -> Result<(), TextError> {
        match (self.first_byte, self.high_surrogate) {
            (None, None) => Ok(()),
            _ => Err(TextError::BrokenUtf16),
        }
    }

    fn push_unit(&mut self, unit: u16, out: &mut Vec<u8>) -> Result<(), TextError> {
        let high = self.high_surrogate.take();
        if high.is_none() && (0xd800..0xdc00).contains(&unit) {
            self.high_surrogate = Some(unit);
            return Ok(());
        }
        for character in char::decode_utf16(high.into_iter().chain([unit])) {
            let character = character.map_err(|_| TextError::BrokenUtf16)?;
            self.push_utf8(character.encode_utf8(&mut [0; 4]).as_bytes(), out);
        }
        Ok(())
    }

    fn push_utf8(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        if !self.is_after_cr && !bytes.contains(&b'\r') {
            return out.extend_from_slice(bytes);
        }
        for byte in bytes {
            match byte {
                b'\n' if self.is_after_cr => {}
                b'\r' => out.push(b'\n'),
                other => out.push(*other),
            }
            self.is_after_cr = *byte == b'\r';
        }
    }
}
