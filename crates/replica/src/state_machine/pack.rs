//! The blobs of a loaded snapshot, in one file in the order of their ids. Writing it is many times
//! faster than inserting each blob into sled.
//!
//! ```text
//! item   length of the blob u32 ‖ record id [17] ‖ blob
//! ```

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use conclave_store::RecordId;
use conclave_store::limits::MAX_BLOB_BYTES;
use tempfile::NamedTempFile;

use crate::disk::{FileError, OnFile};

/// A lookup reads one block. The first item beyond this size begins the next block.
const BLOCK_BYTES: u64 = 2 << 10;
const WRITE_BYTES: usize = 256 << 10;

/// Deletes its file when it is dropped.
pub(super) struct BlobPack {
    file: NamedTempFile,
    /// The first record and the offset of each block.
    blocks: Vec<(RecordId, u64)>,
    bytes: u64,
    unwritten: Vec<u8>,
}

struct FoundItem {
    block: Vec<u8>,
    block_offset: u64,
    /// The id and the blob, within `block`.
    content: Range<usize>,
}

impl BlobPack {
    pub(super) fn create(dir: &Path) -> Result<Self, FileError> {
        let file = NamedTempFile::with_prefix_in("pack-", dir).on(dir)?;
        Ok(Self { file, blocks: Vec::new(), bytes: 0, unwritten: Vec::new() })
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    /// The ids must ascend. The blob is readable after [`Self::flush`].
    pub(super) fn push(&mut self, id: RecordId, blob: &[u8]) -> Result<(), FileError> {
        if self.blocks.last().is_none_or(|(_, offset)| self.bytes - offset >= BLOCK_BYTES) {
            self.blocks.push((id, self.bytes));
        }
        for part in [&(blob.len() as u32).to_be_bytes()[..], &id.to_bytes(), blob] {
            self.unwritten.extend_from_slice(part);
            self.bytes += part.len() as u64;
        }
        if self.unwritten.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> Result<(), FileError> {
        self.file.as_file().write_all(&self.unwritten).on(self.file.path())?;
        self.unwritten.clear();
        Ok(())
    }

    pub(super) fn get(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, FileError> {
        let found = self.find(id).on(self.file.path())?;
        Ok(found.map(|item| Arc::from(&item.block[item.content][RecordId::LEN..])))
    }

    /// Overwrites a record, so that the file does not keep a deleted key until the next start.
    pub(super) fn erase(&self, id: &RecordId) -> Result<(), FileError> {
        let Some(item) = self.find(id).on(self.file.path())? else { return Ok(()) };
        let offset = item.block_offset + item.content.start as u64;
        // No kind of record has the number 0.
        self.file.as_file().write_all_at(&vec![0; item.content.len()], offset).on(self.file.path())
    }

    /// Passes all records to `visit`, in order. Nothing may be erased meanwhile.
    pub(super) fn for_each<E: From<FileError>>(
        &self,
        mut visit: impl FnMut(RecordId, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let path = self.path();
        let mut file = BufReader::with_capacity(WRITE_BYTES, self.file.reopen().on(path)?);
        let mut item = Vec::new();
        let mut last = None;
        while !file.fill_buf().on(path)?.is_empty() {
            read_item(&mut file, &mut item).on(path)?;
            let (id, blob) = item.split_at(RecordId::LEN);
            if id == [0; RecordId::LEN] {
                continue;
            }
            let id = RecordId::parse(id).ok().filter(|id| Some(*id) > last);
            last = id;
            visit(id.ok_or(io::Error::from(ErrorKind::InvalidData)).on(path)?, blob)?;
        }
        Ok(())
    }

    fn find(&self, id: &RecordId) -> io::Result<Option<FoundItem>> {
        let next = self.blocks.partition_point(|(first, _)| first <= id);
        let Some(&(_, block_offset)) = self.blocks[..next].last() else { return Ok(None) };
        let end = self.blocks.get(next).map_or(self.bytes, |(_, offset)| *offset);
        let mut block = vec![0; (end - block_offset) as usize];
        self.file.as_file().read_exact_at(&mut block, block_offset)?;
        let wanted = id.to_bytes();
        let mut at = 0;
        while let Some(length) = block[at..].first_chunk() {
            let start = at + length.len();
            at = start + RecordId::LEN + u32::from_be_bytes(*length) as usize;
            if block.get(start..at).ok_or(ErrorKind::InvalidData)?.starts_with(&wanted) {
                return Ok(Some(FoundItem { block, block_offset, content: start..at }));
            }
        }
        Ok(None)
    }
}

/// Reads the id and the blob of the next item.
fn read_item(file: &mut impl Read, item: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_BLOB_BYTES {
        return Err(ErrorKind::InvalidData.into());
    }
    item.resize(RecordId::LEN + length, 0);
    file.read_exact(item)
}

#[cfg(test)]
mod tests {
    use conclave_store::Kind;

    use super::*;

    #[test]
    fn a_pack_has_exactly_its_records_and_no_trace_of_an_erased_one() {
        assert!(RecordId::parse(&[0; RecordId::LEN]).is_err());
        let dir = tempfile::tempdir().unwrap();
        let mut pack = BlobPack::create(dir.path()).unwrap();
        let id = |number| RecordId::numbered(Kind::Key, number);
        let blob = |number: u64| format!("<{number}>").repeat(number as usize / 2).into_bytes();
        (1..1_000).step_by(2).for_each(|it| pack.push(id(it), &blob(it)).unwrap());
        pack.flush().unwrap();
        (0..1_000).step_by(3).for_each(|it| pack.erase(&id(it)).unwrap());
        for number in 0..=1_000 {
            let expected = (number % 2 == 1 && number % 3 != 0).then(|| blob(number).into());
            assert_eq!(pack.get(&id(number)).unwrap(), expected, "{number}");
        }
        let file = std::fs::read(pack.file.path()).unwrap();
        let text = String::from_utf8_lossy(&file);
        assert!(text.contains("<7>") && !text.contains("<9>"));

        pack.file.as_file().write_all_at(&[0xff; 4], 0).unwrap();
        assert!(pack.get(&id(5)).is_err());
    }
}
