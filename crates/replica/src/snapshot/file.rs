//! The format of a snapshot file: frames, followed by their SHA-256.
//!
//! ```text
//! frame   length u32 ‖ crc32c(payload) u32 ‖ payload (conclave.store.v1.SnapshotItem)
//! ...     header first, trailer last
//! digest  SHA-256 of every byte before it [32]
//! ```
//! Integers are big-endian. `conclave_store` defines the meaning and the order of the items.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use conclave_proto::store::{SnapshotHeader, SnapshotItem, snapshot_item};
use prost::Message;

use crate::disk::{FileError, OnFile, REMEDY, create_file};

/// The limit for an encoded item. The store's items are below 2 MiB.
const ITEM_BYTES_MAX: usize = 4 << 20;
/// The limit for the initial buffer of an item. Few items are longer.
const USUAL_ITEM_BYTES: usize = 64 << 10;
/// Bytes of a snapshot in one message to a peer.
const CHUNK_BYTES: u64 = 256 << 10;
/// One sync of a whole large snapshot would hold up the Raft log, which is on the same disk.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// Bytes of the digest at the end.
const DIGEST_BYTES: usize = 32;
const FRAME_OVERHEAD: usize = 8;

/// Identifies the content of a snapshot file. Always computed, never taken from the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    /// The length of the file.
    pub(crate) bytes: u64,
    /// The digest of all frames.
    pub(crate) sha256: [u8; DIGEST_BYTES],
}

impl Fingerprint {
    /// Gives the bytes of a newly opened `file` to `take`, until `take` returns false. If it has
    /// taken all, returns their SHA-256.
    ///
    /// # Errors
    /// Before the last chunk, if the file has another fingerprint.
    pub(super) fn read_chunks(
        self,
        mut file: &File,
        mut take: impl FnMut(Vec<u8>) -> bool,
    ) -> io::Result<Option<[u8; DIGEST_BYTES]>> {
        let (mut digest, frames) = (RunningDigest::new(), self.bytes - DIGEST_BYTES as u64);
        while digest.bytes < frames {
            let mut chunk = vec![0; CHUNK_BYTES.min(frames - digest.bytes) as usize];
            file.read_exact(&mut chunk)?;
            digest.update(&chunk);
            if !take(chunk) {
                return Ok(None);
            }
        }
        if digest.fingerprint() != self {
            return Err(io::Error::other(
                "the snapshot changed after it was checked; replace this node with `conclave node replace`",
            ));
        }
        digest.update(&self.sha256);
        Ok(take(self.sha256.to_vec()).then(|| digest.fingerprint().sha256))
    }
}

/// Decodes the header from the first chunk of a file, without checking any checksum.
pub(crate) fn parse_header(chunk: &[u8]) -> Option<SnapshotHeader> {
    let length = u32::from_be_bytes(*chunk.first_chunk()?) as usize;
    match SnapshotItem::decode(chunk.get(FRAME_OVERHEAD..)?.get(..length)?).ok()?.item? {
        snapshot_item::Item::Header(header) => Some(header),
        _ => None,
    }
}

/// Writes a snapshot file. The file is invalid until [`SnapshotWriter::finish`].
pub(crate) struct SnapshotWriter {
    path: PathBuf,
    file: BufWriter<File>,
    synced_bytes: u64,
    digest: RunningDigest,
}

impl SnapshotWriter {
    pub(crate) fn create(path: &Path) -> Result<Self, FileError> {
        let file = BufWriter::with_capacity(CHUNK_BYTES as usize, create_file(path).on(path)?);
        Ok(Self { path: path.to_owned(), file, synced_bytes: 0, digest: RunningDigest::new() })
    }

    pub(crate) fn write(&mut self, item: &SnapshotItem) -> Result<(), FileError> {
        let payload = item.encode_to_vec();
        let mut head = [0; FRAME_OVERHEAD];
        head[..4].copy_from_slice(&(payload.len() as u32).to_be_bytes());
        head[4..].copy_from_slice(&crc32c::crc32c(&payload).to_be_bytes());
        self.put(&head)?;
        self.put(&payload)?;
        if self.digest.bytes - self.synced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.get_ref().sync_data().on(&self.path)?;
            self.synced_bytes = self.digest.bytes;
        }
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.digest.update(bytes);
        self.file.write_all(bytes).on(&self.path)
    }

    /// Ends the file and makes its content durable, though not its name.
    pub(crate) fn finish(mut self) -> Result<Fingerprint, FileError> {
        let fingerprint = self.digest.fingerprint();
        self.file.write_all(&fingerprint.sha256).on(&self.path)?;
        let file = self.file.into_inner().map_err(|error| error.into_error()).on(&self.path)?;
        file.sync_all().on(&self.path)?;
        Ok(fingerprint)
    }
}

/// Reads a snapshot file, and verifies all checksums and the final digest.
pub(crate) struct SnapshotReader {
    path: PathBuf,
    file: BufReader<File>,
    digest: RunningDigest,
    ended: bool,
}

impl SnapshotReader {
    pub(crate) fn open(path: &Path) -> Result<Self, FileError> {
        let file = BufReader::new(File::open(path).on(path)?);
        Ok(Self { path: path.to_owned(), file, digest: RunningDigest::new(), ended: false })
    }

    /// The next item. `None` after the trailer, if the digest matches.
    pub(crate) fn next_item(&mut self) -> Result<Option<SnapshotItem>, SnapshotFileError> {
        if self.ended {
            return self.check_end().map(|()| None);
        }
        let mut head = [0; FRAME_OVERHEAD];
        self.take(&mut head)?;
        let (length, crc) = head.split_at(4);
        let length = length.iter().fold(0, |n, byte| n << 8 | usize::from(*byte));
        if length > ITEM_BYTES_MAX {
            return Err(self.damaged("a frame is longer than any item"));
        }
        let payload = self.take_payload(length)?;
        if crc != crc32c::crc32c(&payload).to_be_bytes() {
            return Err(self.damaged("a frame's checksum does not match"));
        }
        let item = SnapshotItem::decode(payload.as_slice())
            .map_err(|_| self.damaged("a frame holds no snapshot item"))?;
        self.ended = matches!(item.item, Some(snapshot_item::Item::Trailer(_)));
        Ok(Some(item))
    }

    /// Covers the whole file after [`SnapshotReader::next_item`] has returned `None`.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.digest.fingerprint()
    }

    fn check_end(&mut self) -> Result<(), SnapshotFileError> {
        let mut rest = Vec::new();
        let limit = DIGEST_BYTES as u64 + 1;
        self.file.by_ref().take(limit).read_to_end(&mut rest).on(&self.path)?;
        if rest != self.fingerprint().sha256 {
            return Err(self.damaged("its SHA-256 does not match"));
        }
        Ok(())
    }

    /// Grows the buffer while reading, because `length` may come from a damaged frame.
    fn take_payload(&mut self, length: usize) -> Result<Vec<u8>, SnapshotFileError> {
        let mut payload = Vec::with_capacity(length.min(USUAL_ITEM_BYTES));
        self.file.by_ref().take(length as u64).read_to_end(&mut payload).on(&self.path)?;
        if payload.len() < length {
            return Err(self.damaged("it ends too early"));
        }
        self.digest.update(&payload);
        Ok(payload)
    }

    fn take(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotFileError> {
        match self.file.read_exact(buffer) {
            Ok(()) => self.digest.update(buffer),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(self.damaged("it ends too early"));
            }
            Err(source) => return Err(FileError { path: self.path.clone(), source }.into()),
        }
        Ok(())
    }

    fn damaged(&self, what: &'static str) -> SnapshotFileError {
        SnapshotFileError::Damaged { file: self.path.clone(), what }
    }
}

/// The SHA-256 (FIPS 180-4) and the length of the frames so far.
struct RunningDigest {
    sha256: Context,
    bytes: u64,
}

impl RunningDigest {
    fn new() -> Self {
        Self { sha256: Context::new(&SHA256), bytes: 0 }
    }

    fn update(&mut self, bytes: &[u8]) {
        self.sha256.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    fn fingerprint(&self) -> Fingerprint {
        let mut sha256 = [0; DIGEST_BYTES];
        sha256.copy_from_slice(self.sha256.clone().finish().as_ref());
        Fingerprint { bytes: self.bytes + DIGEST_BYTES as u64, sha256 }
    }
}

/// Why a snapshot file cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum SnapshotFileError {
    #[error("snapshot: {0}")]
    File(#[from] FileError),
    #[error("snapshot {} is damaged: {what}. {REMEDY}", file.display())]
    Damaged { file: PathBuf, what: &'static str },
}
