//! Opens a file, a pipe or standard input, and reads up to a limit.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use conclave_platform::permissions::read_access;
use zeroize::Zeroizing;

use crate::encoding::{DETECTION_BYTES, Encoding, MARK, TextError, decode_text, pem_text};
use crate::error::{InputError, Limit};
use crate::lines::Lines;

/// A bundle of all public CAs has about 250 KiB.
const PEM_BYTES_MAX: usize = 1 << 20;
/// The limit for a file with certificates, a signing request or a key.
pub const PEM_FILE: Limit = Limit::new("a PEM file", PEM_BYTES_MAX);

/// A terminal delivers no longer line.
const TYPED_BYTES_MAX: usize = 4096;
const STANDARD_INPUT: &str = "standard input";
/// The first size of a buffer. Most inputs are smaller.
const BUFFER_BYTES_MIN: usize = 8 << 10;
/// In UTF-16 with CRLF, a line end of one byte takes four bytes.
const SAVED_BYTES_PER_BYTE_MAX: usize = 4;

/// Reads the exact bytes of a file.
///
/// # Errors
/// See [`Input::bytes`].
pub fn read_bytes(path: &Path, limit: Limit) -> Result<Zeroizing<Vec<u8>>, InputError> {
    Input::open(path)?.bytes(limit)
}

/// Reads the clean form of a text file.
///
/// # Errors
/// See [`Input::text`].
pub fn read_text(path: &Path, limit: Limit) -> Result<Zeroizing<String>, InputError> {
    Input::open(path)?.text(limit)
}

/// Reads the text of a PEM file.
///
/// # Errors
/// See [`Input::pem`].
pub fn read_pem(path: &Path) -> Result<Zeroizing<String>, InputError> {
    Input::open(path)?.pem()
}

/// Reads one line of standard input, without surrounding white space. Later lines stay unread.
///
/// # Errors
/// If the line is too long, or not text.
pub fn read_typed_line() -> Result<Zeroizing<String>, InputError> {
    let path = Path::new(STANDARD_INPUT);
    let limit = Limit::new("a typed line", TYPED_BYTES_MAX).with_hint("give a single short line");
    let mut line = Zeroizing::new(Vec::with_capacity(TYPED_BYTES_MAX + 2));
    let mut stdin = io::stdin().lock().take(TYPED_BYTES_MAX as u64 + 1);
    stdin.read_until(b'\n', &mut line).map_err(InputError::io(path))?;
    limit.check(path, line.len())?;
    if Encoding::detect(&line) == Ok(Encoding::Utf16Le) && line.ends_with(b"\n") {
        // The second byte of the line end.
        stdin.take(1).read_to_end(&mut line).map_err(InputError::io(path))?;
    }
    let text = decode_text(&line).map_err(InputError::not_text(path))?;
    Ok(Zeroizing::new(text.trim().to_owned()))
}

/// An open input, with the name for messages.
pub struct Input<'a> {
    path: PathBuf,
    reader: Box<dyn Read + Send + 'a>,
    /// The size of a regular file when it was opened, or else 0.
    expected_len: usize,
}

impl<'a> Input<'a> {
    /// Opens a file, a pipe or a device.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn open(path: &Path) -> Result<Self, InputError> {
        let file = File::open(path).map_err(InputError::io(path))?;
        let len = file.metadata().ok().filter(|it| it.is_file()).map_or(0, |it| it.len());
        let expected_len = usize::try_from(len).unwrap_or(usize::MAX);
        Ok(Self { expected_len, ..Self::from_reader(path, file) })
    }

    /// Opens a secret. Group access is allowed, because orchestrators use groups to mount secrets.
    ///
    /// # Errors
    /// If the system refuses, or every user has access to the file or pipe.
    pub fn open_private(path: &Path) -> Result<Self, InputError> {
        let file = File::open(path).map_err(InputError::io(path))?;
        let access = read_access(&file).map_err(InputError::io(path))?;
        // For a device or a directory, `chmod` would be harmful advice.
        if let Some(exposure) = access.exposure.filter(|_| !access.is_special) {
            return Err(InputError::OpenToAll { path: path.to_owned(), exposure });
        }
        Ok(Self::from_reader(path, file))
    }

    /// Opens `path`, or standard input without a path.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn open_or_stdin(path: Option<&Path>) -> Result<Self, InputError> {
        match path {
            Some(path) => Self::open(path),
            None => Ok(Self::from_reader(Path::new(STANDARD_INPUT), io::stdin())),
        }
    }

    /// Wraps a source that the caller has opened, for example to check the owner of a file.
    pub fn from_reader(path: &Path, reader: impl Read + Send + 'a) -> Self {
        Self { path: path.to_owned(), reader: Box::new(reader), expected_len: 0 }
    }

    /// The name for messages.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the exact bytes.
    ///
    /// # Errors
    /// If the input cannot be read, or exceeds `limit`.
    pub fn bytes(mut self, limit: Limit) -> Result<Zeroizing<Vec<u8>>, InputError> {
        // A file under /sys claims the size of a page, whatever its content.
        if self.expected_len > BUFFER_BYTES_MIN {
            limit.check(&self.path, self.expected_len)?;
        }
        let bytes = self.read_up_to(&[], limit.bytes_max + 1)?;
        limit.check(&self.path, bytes.len())?;
        Ok(bytes)
    }

    /// Reads the clean form of a text. The limit applies to that form, however the text was saved.
    ///
    /// # Errors
    /// If the input cannot be read, exceeds `limit`, or is not text.
    pub fn text(mut self, limit: Limit) -> Result<Zeroizing<String>, InputError> {
        let mut saved = self.read_up_to(&[], limit.bytes_max + DETECTION_BYTES)?;
        let encoding = Encoding::detect(&saved).map_err(InputError::not_text(&self.path))?;
        if saved.len() > limit.bytes_max {
            let may_shrink =
                encoding != Encoding::Utf8 || saved.starts_with(MARK) || saved.contains(&b'\r');
            let saved_max = SAVED_BYTES_PER_BYTE_MAX * limit.bytes_max + DETECTION_BYTES;
            if may_shrink && saved.len() == limit.bytes_max + DETECTION_BYTES {
                saved = self.read_up_to(&saved, saved_max + 1)?;
            }
            if !may_shrink || saved.len() > saved_max {
                return Err(InputError::TooLarge { path: self.path, limit });
            }
        }
        let text = decode_text(&saved).map_err(InputError::not_text(&self.path))?;
        limit.check(&self.path, text.len())?;
        Ok(text)
    }

    /// Reads a PEM file; see [`pem_text`].
    ///
    /// # Errors
    /// If the input cannot be read, exceeds [`PEM_FILE`], or has a format other than text.
    pub fn pem(self) -> Result<Zeroizing<String>, InputError> {
        let path = self.path.clone();
        let saved = self.bytes(PEM_FILE)?;
        let text = Zeroizing::new(String::from_utf8_lossy(&pem_text(&saved)).into_owned());
        if text.contains("-----BEGIN ") {
            return Ok(text);
        }
        let cause = match saved[..] {
            // An ASN.1 sequence with a long length.
            [0x30, 0x81..=0x83, ..] => Some(TextError::OtherFormat(
                "binary (DER or PKCS #12), not text; convert the file to PEM with openssl",
            )),
            _ => decode_text(&saved).err(),
        };
        cause.map_or(Ok(text), |source| Err(InputError::NotText { path, source }))
    }

    /// Reads up to `len` exact bytes, and returns the unread rest too. For inputs of any size that
    /// the caller streams.
    ///
    /// # Errors
    /// If the input cannot be read.
    pub fn start(
        mut self,
        len: usize,
    ) -> Result<(Zeroizing<Vec<u8>>, impl Read + Send + use<'a>), InputError> {
        Ok((self.read_up_to(&[], len)?, io::BufReader::new(self.reader)))
    }

    /// Streams the clean lines of a text of any size. `limit` applies to each line.
    ///
    /// # Errors
    /// If the input cannot be read, or has a format other than text.
    pub fn lines(mut self, limit: Limit) -> Result<Lines<'a>, InputError> {
        let start = self.read_up_to(&[], DETECTION_BYTES)?.to_vec();
        let encoding = Encoding::detect(&start).map_err(InputError::not_text(&self.path))?;
        let reader = Box::new(io::Cursor::new(start).chain(self.reader));
        Ok(Lines::new(self.path, reader, Some(encoding), limit))
    }

    /// Streams the lines byte for byte, for a caller that counts offsets.
    pub fn exact_lines(self, limit: Limit) -> Lines<'a> {
        Lines::new(self.path, self.reader, None, limit)
    }

    /// Continues `start` to `len` bytes, or to the end of the input. Grows by copying, because a
    /// reallocation would leave a secret behind.
    fn read_up_to(&mut self, start: &[u8], len: usize) -> Result<Zeroizing<Vec<u8>>, InputError> {
        let mut bytes = Zeroizing::new(start.to_vec());
        while bytes.len() < len {
            // One more byte than expected shows the end.
            let expected = self.expected_len.saturating_add(1);
            let capacity = (8 * bytes.len()).max(BUFFER_BYTES_MIN).max(expected).min(len);
            let mut larger = Zeroizing::new(Vec::with_capacity(capacity));
            larger.extend_from_slice(&bytes);
            let mut next = (&mut self.reader).take((capacity - bytes.len()) as u64);
            next.read_to_end(&mut larger).map_err(InputError::io(&self.path))?;
            bytes = larger;
            if bytes.len() < capacity {
                break;
            }
        }
        Ok(bytes)
    }
}
