//! The disk of a node's Raft log, whose syncs can be slow, hang, or be lost in a crash.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_replica::log::{LogDir, SegmentFile};
use parking_lot::{Condvar, Mutex};

/// Precedes the number of a txn in [`marker`].
const MARK: &[u8; 8] = b"txn mark";

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Syncs {
    #[default]
    Work,
    Take(Duration),
    Hang,
    /// No unfinished or later write reaches the disk.
    AreLost,
}

#[derive(Debug, Default)]
pub struct Disk {
    syncs: Mutex<Syncs>,
    changed: Condvar,
    /// The numbers of the markers that were ever synced.
    synced: Mutex<BTreeSet<u64>>,
}

/// Bytes by which a disk recognizes a txn. The header of a sector can split only one of the copies.
pub fn marker(number: u64) -> Vec<u8> {
    [*MARK, number.to_be_bytes(), (!number).to_be_bytes()].concat().repeat(4)
}

/// Whether `file` has the [`marker`] of `number`.
pub fn has_marker(file: &[u8], number: u64) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    let marker = marker(number);
    let copy = &marker[..24];
    let mut pages = file.chunks(ZEROS.len()).filter(|page| **page != ZEROS);
    pages.any(|page| page.windows(copy.len()).any(|window| window == copy))
}

impl Disk {
    pub fn set(&self, syncs: Syncs) {
        *self.syncs.lock() = syncs;
        self.changed.notify_all();
    }

    pub fn has_synced(&self, number: u64) -> bool {
        self.synced.lock().contains(&number)
    }

    pub fn wrap(self: &Arc<Self>, inner: Arc<dyn LogDir>) -> Arc<dyn LogDir> {
        Arc::new(OnDisk { disk: self.clone(), inner })
    }

    fn wait_for_sync(&self) -> io::Result<()> {
        let mut syncs = self.syncs.lock();
        if let Syncs::Take(time) = *syncs {
            self.changed.wait_for(&mut syncs, time);
        }
        self.changed.wait_while(&mut syncs, |syncs| *syncs == Syncs::Hang);
        if *syncs == Syncs::AreLost { Err(io::Error::other("the power is off")) } else { Ok(()) }
    }

    fn note_markers(&self, bytes: &[u8]) {
        for window in bytes.windows(24).filter(|it| it[0] == MARK[0] && it.starts_with(MARK)) {
            let number = u64::from_be_bytes(window[8..16].try_into().unwrap());
            self.synced.lock().extend(marker(number).starts_with(window).then_some(number));
        }
    }
}

#[derive(Debug)]
struct OnDisk<T: ?Sized> {
    disk: Arc<Disk>,
    inner: Arc<T>,
}

impl LogDir for OnDisk<dyn LogDir> {
    fn names(&self) -> io::Result<Vec<String>> {
        self.inner.names()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SegmentFile>> {
        let inner = self.inner.open(name)?;
        Ok(Arc::new(OnDisk { disk: self.disk.clone(), inner }))
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let inner = self.inner.create(name, bytes)?;
        Ok(Arc::new(OnDisk { disk: self.disk.clone(), inner }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }
}

impl SegmentFile for OnDisk<dyn SegmentFile> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read_at(at, out)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.wait_for_sync()?;
        self.inner.write_at(at, bytes)?;
        self.disk.note_markers(bytes);
        Ok(())
    }

    fn write_zeros(&self, at: u64, count: usize) -> io::Result<()> {
        self.inner.write_zeros(at, count)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.inner.drop_cache()
    }
}
