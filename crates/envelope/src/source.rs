//! Reads the fields of a message, and hashes them for the signature.

use std::io::Read;

use aws_lc_rs::digest;

use crate::error::EnvelopeError;

pub(crate) struct Source<R> {
    reader: R,
    /// A copy of the bytes read, while the header is being parsed.
    pub(crate) copy: Option<Vec<u8>>,
    /// The hash of the bytes read, for a signed message.
    pub(crate) hash: Option<digest::Context>,
}

impl<R: Read> Source<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, copy: None, hash: None }
    }

    /// Reads exactly `len` bytes.
    pub(crate) fn bytes(&mut self, len: usize) -> Result<Vec<u8>, EnvelopeError> {
        let bytes = self.up_to(len)?;
        if bytes.len() < len { Err(EnvelopeError::Truncated) } else { Ok(bytes) }
    }

    /// Reads `len` bytes, or fewer at the end of the input.
    pub(crate) fn up_to(&mut self, len: usize) -> Result<Vec<u8>, EnvelopeError> {
        let mut bytes = Vec::with_capacity(len);
        (&mut self.reader).take(len as u64).read_to_end(&mut bytes).map_err(EnvelopeError::Read)?;
        if let Some(copy) = &mut self.copy {
            copy.extend_from_slice(&bytes);
        }
        if let Some(hash) = &mut self.hash {
            hash.update(&bytes);
        }
        Ok(bytes)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], EnvelopeError> {
        self.up_to(N)?.try_into().map_err(|_| EnvelopeError::Truncated)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, EnvelopeError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, EnvelopeError> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads bytes that follow their 16-bit length.
    pub(crate) fn field(&mut self) -> Result<Vec<u8>, EnvelopeError> {
        let len = self.u16()?;
        self.bytes(len.into())
    }

    pub(crate) fn expect_end(&mut self) -> Result<(), EnvelopeError> {
        match self.up_to(1)?.is_empty() {
            true => Ok(()),
            false => Err(EnvelopeError::Damaged("extra bytes follow the end")),
        }
    }
}
