//! The limit of an input, and the reasons for refusing an input.

use std::io;
use std::path::{Path, PathBuf};

use conclave_platform::Exposure;

use crate::encoding::TextError;

/// The largest size of one kind of input, with the words for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The kind of input, with an article: "a policy".
    pub kind: &'static str,
    /// For a text, the size of the clean form.
    pub bytes_max: usize,
    /// The next step after a refusal.
    pub hint: &'static str,
}

impl Limit {
    /// A limit so generous that only a wrong file exceeds the limit.
    pub const fn new(kind: &'static str, bytes_max: usize) -> Self {
        Self { kind, bytes_max, hint: "check the path" }
    }

    /// The same limit with another next step.
    #[must_use]
    pub const fn with_hint(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }

    /// Checks `len` bytes that came from `path`.
    ///
    /// # Errors
    /// [`InputError::TooLarge`].
    pub fn check(self, path: &Path, len: usize) -> Result<(), InputError> {
        match len <= self.bytes_max {
            true => Ok(()),
            false => Err(InputError::TooLarge { path: path.to_owned(), limit: self }),
        }
    }
}

/// Why an input is refused. `path` may also be a name such as "standard input".
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum InputError {
    #[error("cannot read {path}: {source}; check the path and its permissions")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{path} is larger than {} bytes, the limit for {}; {}",
        limit.bytes_max, limit.kind, limit.hint
    )]
    TooLarge { path: PathBuf, limit: Limit },
    #[error(
        "{path}: line {line} is longer than {} bytes, the limit for {}; {}",
        limit.bytes_max, limit.kind, limit.hint
    )]
    LineTooLong { path: PathBuf, line: u64, limit: Limit },
    #[error("{path}: {source}")]
    NotText { path: PathBuf, source: TextError },
    #[error("{path} is {exposure}")]
    OpenToAll { path: PathBuf, exposure: Exposure },
    #[error("{path} is a link to a directory that contains the link; remove the link")]
    LinkLoop { path: PathBuf },
    #[error("{path} is a device, pipe or socket; a directory may have only regular files to read")]
    NotRegular { path: PathBuf },
    #[error(
        "{path} has more than {count_max} {counted}, the limit for a directory; check the path"
    )]
    FolderTooLarge { path: PathBuf, count_max: usize, counted: &'static str },
}

impl InputError {
    /// Whether no file has the path.
    pub fn is_not_found(&self) -> bool {
        use io::ErrorKind::{NotADirectory, NotFound};
        matches!(self, Self::Io { source, .. } if matches!(source.kind(), NotFound | NotADirectory))
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(crate) fn not_text(path: &Path) -> impl Fn(TextError) -> Self {
        move |source| Self::NotText { path: path.to_owned(), source }
    }
}
