//! An in-memory disk with injected power losses, I/O errors and space limits.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use conclave_replica::log::{LogDir, SegmentFile};
use parking_lot::Mutex;

const SECTOR: usize = 512;

/// A directory on the simulated disk. Clones share the state.
#[derive(Clone)]
pub(crate) struct SimDir(Arc<Mutex<State>>);

impl fmt::Debug for SimDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(simulated)")
    }
}

#[derive(Default)]
struct State {
    files: Vec<Inode>,
    /// The names that the process sees.
    names: BTreeMap<String, usize>,
    /// The durable names.
    kept_names: BTreeMap<String, usize>,
    pending_names: Vec<Rename>,
    /// Operations until the power fails. All later operations fail.
    power: Option<u64>,
    /// Successful file syncs before a single failure.
    good_syncs: Option<u64>,
    /// Bytes left on the disk.
    space: Option<u64>,
    syncs: u64,
    random: u64,
}

#[derive(Default, Clone)]
struct Inode {
    seen: Vec<u8>,
    kept: Vec<u8>,
    pending: Vec<(usize, Vec<u8>)>,
}

#[derive(Clone)]
enum Rename {
    Set(String, usize),
    Move(String, String, usize),
    Remove(String),
}

impl Rename {
    fn apply(self, names: &mut BTreeMap<String, usize>) {
        match self {
            Rename::Set(name, inode) => drop(names.insert(name, inode)),
            Rename::Move(from, to, inode) => {
                names.remove(&from);
                names.insert(to, inode);
            }
            Rename::Remove(name) => drop(names.remove(&name)),
        }
    }
}

fn no_power() -> io::Error {
    io::Error::other("no power")
}

impl State {
    fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (z ^ (z >> 27)) >> 7
    }

    /// Counts an operation. Returns false if the power fails during the operation.
    fn step(&mut self) -> io::Result<bool> {
        match &mut self.power {
            None => Ok(true),
            Some(0) => Err(no_power()),
            Some(left) => {
                *left -= 1;
                Ok(*left > 0)
            }
        }
    }

    fn rename(&mut self, change: Rename) -> io::Result<()> {
        let should_continue = self.step()?;
        self.pending_names.push(change.clone());
        change.apply(&mut self.names);
        if should_continue { Ok(()) } else { Err(no_power()) }
    }
}

impl SimDir {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State { random: seed, ..State::default() })))
    }

    /// A healthy disk with the given files.
    pub(crate) fn with(seed: u64, files: &BTreeMap<String, Vec<u8>>) -> Self {
        let dir = Self::new(seed);
        {
            let mut state = dir.0.lock();
            for (name, bytes) in files {
                let inode = state.files.len();
                let (seen, kept) = (bytes.clone(), bytes.clone());
                state.files.push(Inode { seen, kept, pending: Vec::new() });
                state.names.insert(name.clone(), inode);
                state.kept_names.insert(name.clone(), inode);
            }
        }
        dir
    }

    pub(crate) fn lose_power_after(&self, steps: u64) {
        self.0.lock().power = Some(steps);
    }

    /// Turns the power loss into a process kill, so unsynced writes stay in the cache.
    pub(crate) fn only_killed(&self) {
        self.0.lock().power = None;
    }

    pub(crate) fn has_power(&self) -> bool {
        self.0.lock().power != Some(0)
    }

    /// Fails one sync after `syncs` successes. Later syncs succeed again.
    pub(crate) fn fail_sync_after(&self, syncs: u64) {
        self.0.lock().good_syncs = Some(syncs);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.lock().good_syncs.is_none()
    }

    /// Sets the free space. `None` is unlimited.
    pub(crate) fn set_free_space(&self, bytes: Option<u64>) {
        self.0.lock().space = bytes;
    }

    /// Syncs of files so far.
    pub(crate) fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Blocks the disk until the returned guard is dropped.
    pub(crate) fn hold(&self) -> impl Sized + '_ {
        self.0.lock()
    }

    /// The files as the process sees them.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.0.lock();
        let read =
            |(name, inode): (&String, &usize)| (name.clone(), state.files[*inode].seen.clone());
        state.names.iter().map(read).collect()
    }

    /// The files after a power loss, with a random subset of the unsynced sectors and names.
    pub(crate) fn after_power_loss(&self) -> BTreeMap<String, Vec<u8>> {
        let mut state = self.0.lock();
        let mut names = state.kept_names.clone();
        for change in state.pending_names.clone() {
            if state.random().is_multiple_of(2) {
                change.apply(&mut names);
            }
        }
        let mut files = BTreeMap::new();
        for (name, inode) in names {
            let Inode { seen, kept, pending } = state.files[inode].clone();
            let mut image = kept;
            if state.random().is_multiple_of(2) {
                image.resize(seen.len(), 0);
            }
            let all = state.random().is_multiple_of(4);
            for (offset, sector) in pending {
                let end = offset + sector.len();
                if end <= image.len() && (all || state.random().is_multiple_of(2)) {
                    image[offset..end].copy_from_slice(&sector);
                }
            }
            files.insert(name, image);
        }
        files
    }

    fn find(&self, name: &str) -> io::Result<usize> {
        let state = self.0.lock();
        state.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn file(&self, inode: usize) -> Arc<dyn SegmentFile> {
        Arc::new(SimFile { dir: self.clone(), inode })
    }
}

impl LogDir for SimDir {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SegmentFile>> {
        Ok(self.file(self.find(name)?))
    }

    fn create(&self, name: &str, _: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let inode = {
            let mut state = self.0.lock();
            state.files.push(Inode::default());
            let inode = state.files.len() - 1;
            state.rename(Rename::Set(name.to_owned(), inode))?;
            inode
        };
        Ok(self.file(inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let inode = self.find(from)?;
        self.0.lock().rename(Rename::Move(from.to_owned(), to.to_owned(), inode))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let inode = self.find(name)?;
        let mut state = self.0.lock();
        state.rename(Rename::Remove(name.to_owned()))?;
        let freed = state.files[inode].seen.len() as u64;
        state.space = state.space.map(|space| space + freed);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        if !state.step()? {
            return Err(no_power());
        }
        for change in std::mem::take(&mut state.pending_names) {
            change.apply(&mut state.kept_names);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct SimFile {
    dir: SimDir,
    inode: usize,
}

impl SimFile {
    /// Writes to the cache.
    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.dir.0.lock();
        let should_continue = state.step()?;
        let mut offset = at as usize;
        let end = offset + bytes.len();
        let grows = end.saturating_sub(state.files[self.inode].seen.len()) as u64;
        if state.space.is_some_and(|space| space < grows) {
            return Err(io::Error::from_raw_os_error(28));
        }
        state.space = state.space.map(|space| space - grows);
        let file = &mut state.files[self.inode];
        file.seen.resize(end.max(file.seen.len()), 0);
        file.seen[offset..end].copy_from_slice(bytes);
        let mut bytes = bytes;
        while !bytes.is_empty() {
            let (sector, rest) = bytes.split_at(bytes.len().min(SECTOR - offset % SECTOR));
            file.pending.push((offset, sector.to_vec()));
            (offset, bytes) = (offset + sector.len(), rest);
        }
        if should_continue { Ok(()) } else { Err(no_power()) }
    }
}

impl SegmentFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.dir.0.lock().files[self.inode].seen.len() as u64)
    }

    fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        let state = self.dir.0.lock();
        let bytes = &state.files[self.inode].seen;
        let found = bytes.get(at as usize..at as usize + out.len());
        out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// Counts as two operations, so that the power can fail between the write and the sync.
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(at, bytes)?;
        self.sync()
    }

    fn write_zeros(&self, at: u64, count: usize) -> io::Result<()> {
        self.write(at, &vec![0; count])
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.dir.0.lock();
        if !state.step()? {
            return Err(no_power());
        }
        state.syncs += 1;
        match state.good_syncs {
            None => {}
            Some(0) => {
                // Like a real fsync, fail only once, and keep the unwritten data in the cache.
                state.good_syncs = None;
                state.files[self.inode].pending.clear();
                return Err(io::Error::from_raw_os_error(5));
            }
            Some(left) => state.good_syncs = Some(left - 1),
        }
        let file = &mut state.files[self.inode];
        for (offset, sector) in std::mem::take(&mut file.pending) {
            let end = (offset + sector.len()).max(file.kept.len());
            file.kept.resize(end, 0);
            file.kept[offset..][..sector.len()].copy_from_slice(&sector);
        }
        Ok(())
    }

    fn drop_cache(&self) -> io::Result<()> {
        let mut state = self.dir.0.lock();
        let file = &mut state.files[self.inode];
        // Dirty pages cannot be dropped.
        if file.pending.is_empty() {
            file.seen = file.kept.clone();
        }
        Ok(())
    }
}
