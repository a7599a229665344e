//! The header of a message, and the encoding of numbers, byte strings and lists.

use cryptoki_sys::{CK_ULONG, CK_UNAVAILABLE_INFORMATION};

const VERSION: u8 = 1;
/// The version, and the length of the body.
pub const HEADER_BYTES: usize = 5;

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The sender speaks this version.
    #[error("the message has version {0}, not {VERSION}")]
    Version(u8),
    /// The message or one of its fields exceeds its limit.
    #[error("the message is too large")]
    TooLarge,
    /// Bytes are missing or left over, or a field has an impossible value.
    #[error("the message is malformed")]
    Malformed,
}

pub(crate) fn parse_header(
    header: [u8; HEADER_BYTES],
    body_bytes_max: usize,
) -> Result<usize, WireError> {
    match header {
        [VERSION, len @ ..] => Reader(&len).read_len(body_bytes_max),
        [version, ..] => Err(WireError::Version(version)),
    }
}

/// The unread part of a body.
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Checks the header of `message`, and that `read_body` consumes the whole body.
    pub(crate) fn read_message<T>(
        message: &'a [u8],
        body_bytes_max: usize,
        read_body: fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let (header, body) = message.split_first_chunk().ok_or(WireError::Malformed)?;
        if parse_header(*header, body_bytes_max)? != body.len() {
            return Err(WireError::Malformed);
        }
        let mut reader = Self(body);
        let value = read_body(&mut reader)?;
        if reader.0.is_empty() { Ok(value) } else { Err(WireError::Malformed) }
    }

    pub(crate) fn read_array<const LEN: usize>(&mut self) -> Result<[u8; LEN], WireError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(WireError::Malformed)?;
        self.0 = rest;
        Ok(*array)
    }

    pub(crate) fn read_number(&mut self) -> Result<CK_ULONG, WireError> {
        Ok(match u32::from_be_bytes(self.read_array()?) {
            u32::MAX => CK_UNAVAILABLE_INFORMATION,
            number => number.into(),
        })
    }

    pub(crate) fn read_bytes(&mut self, len_max: usize) -> Result<&'a [u8], WireError> {
        let len = self.read_len(len_max)?;
        let (bytes, rest) = self.0.split_at_checked(len).ok_or(WireError::Malformed)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(crate) fn read_text(&mut self, len_max: usize) -> Result<String, WireError> {
        let text = str::from_utf8(self.read_bytes(len_max)?);
        Ok(text.map_err(|_| WireError::Malformed)?.to_owned())
    }

    pub(crate) fn read_list<T>(
        &mut self,
        len_max: usize,
        read_item: fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let len = self.read_len(len_max)?;
        (0..len).map(|_| read_item(self)).collect()
    }

    pub(crate) fn read_len(&mut self, len_max: usize) -> Result<usize, WireError> {
        let len = usize::try_from(u32::from_be_bytes(self.read_array()?));
        len.ok().filter(|len| *len <= len_max).ok_or(WireError::TooLarge)
    }
}

/// The body of a new message.
#[derive(Default)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn put_array(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// A number beyond 32 bits arrives as `CK_UNAVAILABLE_INFORMATION`.
    pub(crate) fn put_number(&mut self, number: impl TryInto<u32>) {
        self.put_array(&number.try_into().unwrap_or(u32::MAX).to_be_bytes());
    }

    pub(crate) fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_number(bytes.len());
        self.put_array(bytes);
    }

    pub(crate) fn put_list<T>(&mut self, items: &[T], write_item: fn(&T, &mut Self)) {
        self.put_number(items.len());
        for item in items {
            write_item(item, self);
        }
    }

    pub(crate) fn into_message(self) -> Vec<u8> {
        let mut message = Self(vec![VERSION]);
        message.put_bytes(&self.0);
        message.0
    }
}
