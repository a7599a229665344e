//! The *reserve*: a file that holds the space which a node needs to get out of a full disk.
//!
//! Archiving takes log entries and a snapshot before it frees anything. So the node *releases* the
//! reserve when space runs out, and takes it back once twice its size is free. The emptied file
//! stays, and tells the next start that the reserve is released. Nothing is synced, because a start
//! corrects any state from the free space.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, SystemEntropy};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use super::files::{create_file, no_follow};

/// Less free space counts as a full disk. It is enough for one more segment of the Raft log, so the
/// release normally comes before any write fails.
pub(crate) const FREE_BYTES_MIN: u64 = 16 << 20;
/// The part of the reserve for the logs: four segments.
const LOG_BYTES: u64 = 4 * FREE_BYTES_MIN;
const FILE: &str = "reserve";
const TEMP_FILE: &str = "reserve.tmp";
const MIB: u64 = 1 << 20;
/// The pause after a failed allocation, which may have filled the disk for a moment.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Whether a node has its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveState {
    /// The node has not been able to create one.
    Missing,
    /// The space is set aside.
    Held,
    /// The disk is full, and the node lives on the space of the reserve.
    Released,
}

/// The reserve and the disk at the last look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReserveStatus {
    /// Whether the node has the reserve.
    pub state: ReserveState,
    /// The space that the file takes.
    pub held_bytes: u64,
    /// Enough for two snapshots and four segments of the Raft log.
    pub wanted_bytes: u64,
    /// `u64::MAX` if the file system does not tell.
    pub free_bytes: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Create,
    Grow,
    Release,
}

impl ReserveStatus {
    /// The free space from which a node creates the reserve, or takes it back.
    pub fn needed_free_bytes(&self) -> u64 {
        2 * self.wanted_bytes
    }

    /// Whether the node should give up the files that it only keeps for the convenience of others.
    pub(crate) fn is_space_short(&self) -> bool {
        self.state == ReserveState::Released || self.free_bytes < self.needed_free_bytes()
    }

    fn next_step(&self, has_write_failed: bool) -> Option<Step> {
        if self.state != ReserveState::Held {
            let has_space = !has_write_failed && self.free_bytes >= self.needed_free_bytes();
            return has_space.then_some(Step::Create);
        }
        let lacking = self.wanted_bytes.saturating_sub(self.held_bytes);
        if has_write_failed || self.free_bytes < lacking + FREE_BYTES_MIN {
            return Some(Step::Release);
        }
        (lacking > 0).then_some(Step::Grow)
    }
}

/// The reserve of one replica.
pub(crate) struct Reserve {
    dir: PathBuf,
    status: Mutex<ReserveStatus>,
    failed_at: Mutex<Option<Instant>>,
}

impl Reserve {
    /// Releases the reserve in `dir` if the disk is full, so that the start can write. Blocks.
    pub(crate) fn open(dir: &Path) -> Self {
        // A crash may have left a half-made reserve, whose space nothing would release.
        let _ = fs::remove_file(dir.join(TEMP_FILE));
        let unknown = ReserveStatus {
            state: ReserveState::Missing,
            held_bytes: 0,
            wanted_bytes: LOG_BYTES,
            free_bytes: u64::MAX,
        };
        let reserve =
            Self { dir: dir.to_owned(), status: Mutex::new(unknown), failed_at: Mutex::default() };
        if reserve.measure(LOG_BYTES).next_step(false) == Some(Step::Release) {
            reserve.adjust(0, true);
        }
        reserve
    }

    /// Never waits for the disk.
    pub(crate) fn status(&self) -> ReserveStatus {
        *self.status.lock()
    }

    pub(crate) fn is_released(&self) -> bool {
        self.status().state == ReserveState::Released
    }

    /// Creates, grows or releases the reserve. `has_write_failed` reveals a quota, which the free
    /// space does not show. Blocks.
    pub(crate) fn adjust(&self, snapshot_bytes: u64, has_write_failed: bool) {
        let wanted = LOG_BYTES + (2 * snapshot_bytes).next_multiple_of(MIB);
        let before = self.measure(wanted);
        let is_pausing = self.failed_at.lock().is_some_and(|at| at.elapsed() < RETRY_INTERVAL);
        let changed = match before.next_step(has_write_failed) {
            Some(Step::Release) => create_file(&self.path()).map(drop),
            Some(Step::Create) if !is_pausing => self.create(&before),
            Some(Step::Grow) if !is_pausing => {
                no_follow().write(true).open(self.path()).and_then(|file| allocate(&file, wanted))
            }
            _ => return,
        };
        if let Err(error) = changed
            && !is_pausing
        {
            *self.failed_at.lock() = Some(Instant::now());
            tracing::warn!(%error, file = %self.path().display(), "cannot change the disk reserve, trying again");
        }
        match (before.state, self.measure(wanted).state) {
            (ReserveState::Held, ReserveState::Released) => tracing::error!(
                "the disk is full, and this node has released its reserve: see docs/guides/full-disks.md"
            ),
            (ReserveState::Released, ReserveState::Held) => {
                tracing::info!("the disk has space again, and this node has its reserve back");
            }
            _ => {}
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(FILE)
    }

    /// Updates the status. An unreadable file keeps its last state.
    fn measure(&self, wanted_bytes: u64) -> ReserveStatus {
        let last = self.status();
        let (state, held_bytes) = match fs::symlink_metadata(self.path()).map(|it| held(&it)) {
            // Some file systems count a few blocks for an empty file.
            Ok(bytes) if bytes < MIB => (ReserveState::Released, 0),
            Ok(bytes) => (ReserveState::Held, bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (ReserveState::Missing, 0),
            Err(_) => (last.state, last.held_bytes),
        };
        let free_bytes = free_bytes(&self.dir).unwrap_or(last.free_bytes);
        let status = ReserveStatus { state, held_bytes, wanted_bytes, free_bytes };
        *self.status.lock() = status;
        status
    }

    /// Leaves the state unchanged after a failure.
    fn create(&self, before: &ReserveStatus) -> io::Result<()> {
        let temp_path = self.dir.join(TEMP_FILE);
        let attempt = || {
            // Under a quota, the node would otherwise take back the space that it has just released.
            if before.state == ReserveState::Released {
                allocate(&create_file(&temp_path)?, before.wanted_bytes + FREE_BYTES_MIN)?;
            }
            allocate(&create_file(&temp_path)?, before.wanted_bytes)?;
            // Other nodes on the same file system may have counted on the same space.
            if free_bytes(&self.dir).is_some_and(|free| free < 2 * FREE_BYTES_MIN) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            fs::rename(&temp_path, self.path())
        };
        attempt().inspect_err(|_| drop(fs::remove_file(&temp_path)))
    }
}

/// Deletes the reserve in the directory of a stopped replica. A failure only wastes space, and a
/// replica that starts there again creates a new reserve.
pub fn remove_reserve(dir: &Path) {
    for name in [FILE, TEMP_FILE] {
        let _ = fs::remove_file(dir.join(name));
    }
}

/// The space that an unprivileged process may still use. `None` if the file system does not tell.
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    let disk = statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn held(file: &Metadata) -> u64 {
    file.len().max(file.blocks() * 512)
}

/// Allocates beyond the end of the file, so that a copy of the data directory reads nothing.
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes) {
        Ok(()) if held(&file.metadata()?) >= bytes => Ok(()),
        Ok(()) | Err(Errno::OPNOTSUPP) => write_noise(file, bytes),
        Err(error) => Err(error.into()),
    }
}

/// For a file system that allocates only what is written, and that may compress it.
fn write_noise(file: &File, bytes: u64) -> io::Result<()> {
    let mut noise = vec![0; MIB as usize];
    for at in (file.metadata()?.len()..bytes).step_by(noise.len()) {
        SystemEntropy.fill(&mut noise);
        file.write_all_at(&noise, at)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::ReserveState::{Held, Missing, Released};
    use super::*;

    #[test]
    fn the_reserve_goes_when_space_runs_out_and_returns_at_twice_its_size() {
        for (state, held_mib, free_mib, has_write_failed, expected) in [
            (Missing, 0, 199, false, None),
            (Missing, 0, 200, false, Some(Step::Create)),
            (Held, 100, 16, false, None),
            (Held, 100, 15, false, Some(Step::Release)),
            (Held, 100, 9_000, true, Some(Step::Release)),
            (Held, 70, 46, false, Some(Step::Grow)),
            (Held, 70, 45, false, Some(Step::Release)),
            (Released, 0, 199, false, None),
            (Released, 0, 200, true, None),
            (Released, 0, 200, false, Some(Step::Create)),
        ] {
            let status = ReserveStatus {
                state,
                held_bytes: held_mib * MIB,
                wanted_bytes: 100 * MIB,
                free_bytes: free_mib * MIB,
            };
            assert_eq!(status.next_step(has_write_failed), expected, "{status:?}");
        }
    }

    #[test]
    fn the_file_grows_with_the_snapshot_and_keeps_its_state_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let restarted = || Reserve::open(dir.path()).status();
        let reserve = Reserve::open(dir.path());
        reserve.adjust(0, true);
        assert_eq!(restarted().state, Missing);
        reserve.adjust(0, false);
        assert_eq!(restarted().held_bytes / MIB, 64);
        reserve.adjust(3 * MIB, false);
        assert_eq!(restarted().held_bytes / MIB, 70);
        reserve.adjust(0, true);
        assert_eq!(restarted().state, Released);
        reserve.adjust(0, false);
        assert_eq!(restarted().held_bytes / MIB, 64);
        remove_reserve(dir.path());
        assert_eq!(restarted().state, Missing);
    }

    #[test]
    fn noise_takes_the_place_of_an_allocation() {
        let file = tempfile::tempfile().unwrap();
        for bytes in [MIB, 3 * MIB] {
            write_noise(&file, bytes).unwrap();
            assert_eq!(file.metadata().unwrap().len(), bytes);
        }
    }
}
