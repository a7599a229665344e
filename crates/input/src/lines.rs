//! Streams the lines of an input of any size, in bounded memory.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::PathBuf;

use crate::encoding::{Decoder, Encoding, without_marks};
use crate::error::{InputError, Limit};

const CHUNK_BYTES: usize = 64 << 10;

/// The lines of an input. The buffers are not wiped, so a key never comes this way.
pub struct Lines<'a> {
    path: PathBuf,
    reader: BufReader<Box<dyn Read + Send + 'a>>,
    /// `None` keeps the exact bytes, and blank lines.
    decoder: Option<Decoder>,
    limit: Limit,
    /// The decoded bytes of the latest read, of which `consumed` are used.
    chunk: Vec<u8>,
    consumed: usize,
    line: Vec<u8>,
    line_ends: u64,
}

impl<'a> Lines<'a> {
    pub(crate) fn new(
        path: PathBuf,
        reader: Box<dyn Read + Send + 'a>,
        encoding: Option<Encoding>,
        limit: Limit,
    ) -> Self {
        Self {
            path,
            reader: BufReader::with_capacity(CHUNK_BYTES, reader),
            decoder: encoding.map(Decoder::new),
            limit,
            chunk: Vec::new(),
            consumed: 0,
            line: Vec::new(),
            line_ends: 0,
        }
    }

    /// The next line that is not blank, with its `\n`. Only the last line can lack the `\n`. The
    /// caller validates the UTF-8, because a shared log file may have lines of other programs.
    ///
    /// # Errors
    /// If the input cannot be read or decoded, or if a line or a run of blank lines exceeds the
    /// limit. After a long line, the next call continues with the rest of that line.
    pub fn next_line(&mut self) -> Result<Option<&[u8]>, InputError> {
        let mut blank_bytes = 0;
        loop {
            self.read_line()?;
            if self.line.is_empty() {
                return Ok(None);
            }
            if self.decoder.is_none() {
                return Ok(Some(&self.line));
            }
            if !without_marks(&self.line).trim_ascii().is_empty() {
                return Ok(Some(without_marks(&self.line)));
            }
            blank_bytes += self.line.len();
            let limit = Limit::new("blank lines in a row", self.limit.bytes_max);
            limit.check(&self.path, blank_bytes)?;
        }
    }

    /// The number of line ends so far, those of blank lines included.
    pub fn line_ends(&self) -> u64 {
        self.line_ends
    }

    fn read_line(&mut self) -> Result<(), InputError> {
        self.line.clear();
        while self.consumed < self.chunk.len() || self.read_chunk()? {
            let mut rest = &self.chunk[self.consumed..];
            let read = rest.read_until(b'\n', &mut self.line);
            self.consumed += read.map_err(InputError::io(&self.path))?;
            let (line, is_complete) = (self.line_ends + 1, self.line.ends_with(b"\n"));
            self.line_ends += u64::from(is_complete);
            if self.line.len() > self.limit.bytes_max {
                let (path, limit) = (self.path.clone(), self.limit);
                return Err(InputError::LineTooLong { path, line, limit });
            }
            if is_complete {
                break;
            }
        }
        Ok(())
    }

    /// Returns false at the end of the input.
    fn read_chunk(&mut self) -> Result<bool, InputError> {
        self.chunk.clear();
        self.consumed = 0;
        let saved = match self.reader.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            read => read.map_err(InputError::io(&self.path))?,
        };
        let len = saved.len();
        let decoded = match &mut self.decoder {
            Some(decoder) if len == 0 => decoder.finish(),
            Some(decoder) => decoder.push(saved, &mut self.chunk),
            None => {
                self.chunk.extend_from_slice(saved);
                Ok(())
            }
        };
        self.reader.consume(len);
        decoded.map(|()| len > 0).map_err(InputError::not_text(&self.path))
    }
}
