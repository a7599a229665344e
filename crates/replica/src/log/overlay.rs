//! Opens a Raft log without changing its files, for a recovery that reads a surviving disk.
//!
//! A normal open erases a write that a crash left incomplete, and creates the next file in advance.
//! Here, all writes go to an in-memory overlay above the real directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::dir::{LogDir, SegmentFile};
use super::error::OpenError;
use super::format::ids::LogOwner;
use super::format::segment::SEGMENT_BYTES;
use super::store::LogStore;
use crate::disk::DiskMac;

impl LogStore {
    /// Opens the log in `path` for reading. Appends never reach the disk.
    pub(crate) fn open_read_only(path: &Path, owner: LogOwner) -> Result<Self, OpenError> {
        let dir = OverlayDir { path: path.to_owned(), files: Mutex::default() };
        Self::start(Arc::new(dir), owner, SEGMENT_BYTES, path, Arc::new(DiskMac::disabled()))
    }
}

/// A read-only directory with changes in memory.
#[derive(Debug)]
struct OverlayDir {
    path: PathBuf,
    files: Mutex<OpenFiles>,
}

#[derive(Debug, Default)]
struct OpenFiles {
    /// The opened and the created files.
    open: BTreeMap<String, Arc<OverlayFile>>,
    /// The old names of removed and renamed files.
    removed: BTreeSet<String>,
}

impl OverlayDir {
    fn files(&self) -> MutexGuard<'_, OpenFiles> {
        self.files.lock()
    }
}

impl LogDir for OverlayDir {
    fn names(&self) -> io::Result<Vec<String>> {
        let files = self.files();
        let mut names: BTreeSet<String> = files.open.keys().cloned().collect();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name().into_string();
            names.extend(name.ok().filter(|name| !files.removed.contains(name)));
        }
        Ok(names.into_iter().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SegmentFile>> {
        let mut files = self.files();
        if let Some(file) = files.open.get(name) {
            return Ok(file.clone());
        }
        if files.removed.contains(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = File::open(self.path.join(name))?;
        let bytes = file.metadata()?.len();
        let file = Arc::new(OverlayFile { base: Some((file, bytes)), patches: Mutex::default() });
        files.open.insert(name.to_owned(), file.clone());
        Ok(file)
    }

    fn create(&self, name: &str, _: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let file = Arc::new(OverlayFile { base: None, patches: Mutex::default() });
        self.files().open.insert(name.to_owned(), file.clone());
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.open(from)?;
        let mut files = self.files();
        if let Some(file) = files.open.remove(from) {
            files.open.insert(to.to_owned(), file);
        }
        files.removed.insert(from.to_owned());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.open(name)?;
        let mut files = self.files();
        files.open.remove(name);
        files.removed.insert(name.to_owned());
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// An optional real file, and the writes on top of the file, oldest first.
#[derive(Debug)]
struct OverlayFile {
    base: Option<(File, u64)>,
    patches: Mutex<Vec<(u64, Vec<u8>)>>,
}

impl OverlayFile {
    fn patches(&self) -> MutexGuard<'_, Vec<(u64, Vec<u8>)>> {
        self.patches.lock()
    }
}

impl SegmentFile for OverlayFile {
    fn len(&self) -> io::Result<u64> {
        let below = self.base.as_ref().map_or(0, |(_, bytes)| *bytes);
        let ends = self.patches().iter().map(|(at, bytes)| at + bytes.len() as u64).max();
        Ok(below.max(ends.unwrap_or(0)))
    }

    fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        let end = at + out.len() as u64;
        if end > self.len()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        out.fill(0);
        if let Some((file, bytes)) = &self.base
            && at < *bytes
        {
            let there = usize::try_from(bytes - at).unwrap_or(usize::MAX).min(out.len());
            file.read_exact_at(&mut out[..there], at)?;
        }
        for (patch_at, patch) in self.patches().iter() {
            let (from, to) = ((*patch_at).max(at), (patch_at + patch.len() as u64).min(end));
            if from < to {
                let source = (from - patch_at) as usize..(to - patch_at) as usize;
                out[(from - at) as usize..(to - at) as usize].copy_from_slice(&patch[source]);
            }
        }
        Ok(())
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.patches().push((at, bytes.to_vec()));
        Ok(())
    }

    fn write_zeros(&self, at: u64, count: usize) -> io::Result<()> {
        self.write_at(at, &vec![0; count])
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}
