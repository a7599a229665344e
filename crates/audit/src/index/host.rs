//! The log, the keys and the disk, which the node lends to the index.

use std::io;
use std::ops::Range;

use conclave_crypto::{Key, Secret};
use conclave_proto::audit::{ChainEntry, EncryptedEntry};

use super::span::Span;

/// The node that has the index. The index keeps no key between calls.
///
/// Every method fails with [`IndexError::NotReady`] if the node is sealed or cannot read its log.
pub trait Host {
    /// The indexes of the entries that are committed and not archived.
    fn kept_entries(&self) -> Result<Range<u64>, IndexError>;

    /// Exactly the entries `range`, at most a block. The entries must be authentic.
    fn read_entries(&self, range: Range<u64>) -> Result<Vec<ChainEntry>, IndexError>;

    /// The plaintext of an entry: an encoded `Opening`, or the packed form. `None` if the entry does
    /// not decrypt.
    fn decrypt_opening(&self, entry: &EncryptedEntry) -> Result<Option<Secret>, IndexError>;

    /// The key that hashes terms. The key never changes, because runs of any age get merged.
    fn term_key(&self) -> Result<Key, IndexError>;

    /// Random bytes.
    fn new_run_id(&self) -> [u8; 16];

    /// Encrypts a part of a run under the audit key with this number, bound to `context`.
    fn encrypt_part(&self, key: u32, context: &[u8], part: &[u8]) -> Result<Vec<u8>, IndexError>;

    /// The inverse of [`Self::encrypt_part`]. `None` if the part is not authentic.
    fn decrypt_part(
        &self,
        key: u32,
        context: &[u8],
        encrypted: &[u8],
    ) -> Result<Option<Secret>, IndexError>;

    /// The files of the runs.
    fn disk(&self) -> &dyn Disk;
}

/// A file for each run. The index trusts nothing that it reads, so no write must be atomic.
pub trait Disk {
    /// The spans that have a file.
    fn list(&self) -> io::Result<Vec<Span>>;

    /// Reads exactly `len` bytes. After [`io::ErrorKind::ResourceBusy`], the index keeps the run.
    /// Any other error counts as damage.
    fn read(&self, span: Span, offset: u64, len: usize) -> io::Result<Vec<u8>>;

    /// Writes `bytes`, and creates the file if necessary.
    fn write(&self, span: Span, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the file durable.
    fn sync(&self, span: Span) -> io::Result<()>;

    /// Removes the file, if possible. A leftover costs only space.
    fn remove(&self, span: Span);
}

/// The reason why a step of the index has failed. A search never fails for these reasons.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// A run is changed, incomplete, missing, or describes another log.
    #[error("the file {} of the audit index is damaged or outdated", .0.file_name())]
    Damaged(Span),
    /// A passing condition, such as a sealed node.
    #[error("{0}")]
    NotReady(String),
    /// A run cannot be stored.
    #[error("cannot store the audit index, so searches get slower: {0}")]
    Disk(#[from] io::Error),
}
