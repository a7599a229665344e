//! The disk operations of the log, and their implementation on the real file system.
//!
//! The Raft log consists of preallocated files (*segments*), and writes one *batch* of changes at a
//! time. The operations are traits, so that tests can inject a power loss, a full disk or an I/O
//! error at every step.

use std::cell::RefCell;
use std::fmt::Debug;
use std::fs::{self, File, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_planted_bugs::Bug;
use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};

use super::format::sector::{PAGE_SECTORS, SECTOR};
use crate::disk::{create_file, no_follow, sync_dir};

/// Direct writes begin and end at multiples of 4,096 bytes, on disk and in memory. No common disk
/// or file system asks for more.
const PAGE_BYTES: usize = PAGE_SECTORS as usize * SECTOR;

/// The directory of a log. The log has exclusive access.
pub trait LogDir: Debug + Send + Sync + 'static {
    /// The names of all files.
    fn names(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Arc<dyn SegmentFile>>;
    /// Creates or replaces a file, and reserves `bytes` if the file system supports reservations.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn SegmentFile>>;
    /// Renames a file. Durable after [`LogDir::sync`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Durable after [`LogDir::sync`].
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes names durable.
    fn sync(&self) -> io::Result<()>;
}

/// A file that gets its final size at creation and is overwritten afterwards.
pub trait SegmentFile: Debug + Send + Sync + 'static {
    /// The size in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the size is zero.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `out` with the bytes at offset `at`.
    fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()>;
    /// Writes at `at`, a multiple of 4,096, and returns once the bytes are durable. The rest of the
    /// last 4,096 bytes must be zeros already, because direct writes take whole pages.
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes `count` zeros at `at`, both multiples of 4,096. Durable after [`SegmentFile::sync`].
    fn write_zeros(&self, at: u64, count: usize) -> io::Result<()>;
    /// Makes the zeros durable, and also the writes of an earlier process.
    fn sync(&self) -> io::Result<()>;
    /// Advises the kernel to drop cached pages, so that the next read comes from the disk.
    fn drop_cache(&self) -> io::Result<()>;
}

/// A real directory, locked while it is open.
#[derive(Debug)]
pub(super) struct OsDir {
    path: PathBuf,
    /// Holds the lock.
    _dir: File,
}

impl OsDir {
    /// Locks an existing directory. `None` if another process holds the lock.
    pub(super) fn lock(path: &Path) -> io::Result<Option<Self>> {
        let dir = File::open(path)?;
        match dir.try_lock() {
            Ok(()) => Ok(Some(Self { path: path.to_owned(), _dir: dir })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl LogDir for OsDir {
    fn names(&self) -> io::Result<Vec<String>> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().into_string().ok());
        fs::read_dir(&self.path)?.filter_map(|entry| name(entry).transpose()).collect()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SegmentFile>> {
        Ok(Arc::new(OsFile::open(&self.path.join(name))?))
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let path = self.path.join(name);
        match fallocate(create_file(&path)?, FallocateFlags::empty(), 0, bytes) {
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(Arc::new(OsFile::open(&path)?)),
            Err(error) => Err(error.into()),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        sync_dir(&self.path)
    }
}

/// A segment. One system call writes a batch and makes the batch durable.
#[derive(Debug)]
struct OsFile {
    /// Reads, and writes where the file system refuses direct writes.
    buffered: File,
    /// Writes past the page cache, for half the processor time of a buffered write and a sync.
    /// `None` if the file system has no direct writes.
    direct: Option<File>,
}

impl OsFile {
    fn open(path: &Path) -> io::Result<Self> {
        let mut options = no_follow();
        options.read(true).write(true);
        let buffered = options.open(path)?;
        let direct = match options
            .custom_flags((OFlags::DIRECT | OFlags::NOFOLLOW).bits() as i32)
            .open(path)
        {
            Ok(file) => Some(file),
            Err(error) if refuses_direct(&error) => None,
            Err(error) => return Err(error),
        };
        Ok(Self { buffered, direct })
    }

    /// Writes past the page cache. Returns false if the file system refuses.
    fn write_direct(&self, bytes: &[u8], at: u64, flags: ReadWriteFlags) -> io::Result<bool> {
        let Some(direct) = &self.direct else { return Ok(false) };
        match with_pages(bytes, |pages| write_all(direct, pages, at, flags)) {
            Err(error) if refuses_direct(&error) => Ok(false),
            written => written.map(|()| true),
        }
    }
}

fn write_all(file: &File, mut bytes: &[u8], mut at: u64, flags: ReadWriteFlags) -> io::Result<()> {
    while !bytes.is_empty() {
        match pwritev2(file, &[IoSlice::new(bytes)], at, flags) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => (bytes, at) = (&bytes[written..], at + written as u64),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Whether the file system refuses `O_DIRECT`, or the alignment of a direct write.
fn refuses_direct(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

impl SegmentFile for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.buffered.metadata()?.len())
    }

    fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        self.buffered.read_exact_at(out, at)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        if Bug::AckBeforeFsync.is_active() {
            return self.buffered.write_all_at(bytes, at);
        }
        if self.write_direct(bytes, at, ReadWriteFlags::DSYNC)? {
            return Ok(());
        }
        self.buffered.write_all_at(bytes, at)?;
        self.buffered.sync_data()
    }

    fn write_zeros(&self, at: u64, count: usize) -> io::Result<()> {
        let zeros = vec![0; count];
        if self.write_direct(&zeros, at, ReadWriteFlags::empty())? {
            return Ok(());
        }
        self.buffered.write_all_at(&zeros, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.buffered.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(fadvise(&self.buffered, 0, None, Advice::DontNeed)?)
    }
}

/// Calls `write` with a copy of `bytes` in whole pages, padded with zeros and aligned in memory.
fn with_pages<T>(bytes: &[u8], write: impl FnOnce(&[u8]) -> T) -> T {
    thread_local! {
        /// Reused, because a new buffer would be zeroed when it is allocated and again when it is
        /// freed. Grows to the largest batch.
        static BUFFER: RefCell<Vec<u8>> = RefCell::default();
    }
    let padded = bytes.len().next_multiple_of(PAGE_BYTES);
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(buffer.len().max(padded + PAGE_BYTES), 0);
        let start = buffer.as_ptr().align_offset(PAGE_BYTES);
        let pages = &mut buffer[start..start + padded];
        pages[..bytes.len()].copy_from_slice(bytes);
        pages[bytes.len()..].fill(0);
        write(pages)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_and_buffered_writes_read_back_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        File::create(&path).unwrap();
        for has_direct in [true, false] {
            let mut file = OsFile::open(&path).unwrap();
            file.direct = file.direct.filter(|_| has_direct);
            file.write_zeros(0, 4 * PAGE_BYTES).unwrap();
            file.write_at(PAGE_BYTES as u64, &[7; PAGE_BYTES + SECTOR]).unwrap();
            let mut bytes = vec![1; 4 * PAGE_BYTES];
            file.read_at(0, &mut bytes).unwrap();
            let written = PAGE_BYTES..2 * PAGE_BYTES + SECTOR;
            assert!(
                (0..bytes.len()).all(|at| bytes[at] == if written.contains(&at) { 7 } else { 0 })
            );
        }
    }
}
