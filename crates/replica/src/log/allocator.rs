//! A thread that creates the next *segment* (a file of the Raft log) in advance and removes purged
//! segments, to keep both jobs off the writer thread. The writer calls `take` when its segment is
//! full, and `discard` after a purge.
//!
//! Only the allocator can meet a full disk, because existing segments have all their blocks. A full
//! disk therefore leaves no partial batch. The allocator retries until there is space, and the
//! writer waits if necessary. Any other error makes the writer fail.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use super::dir::{LogDir, SegmentFile};
use super::format::ids::{LogOwner, SegmentNumber};
use super::format::segment::Header;
use super::new_segment::{FILL_BYTES_MAX, create_segment};
use crate::disk::{is_out_of_space, is_transient};
use crate::panics::catch_panic;

/// Bounds of the backoff while the disk is full.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Unless the writer waits for the segment, zeros are written in small steps with pauses. Otherwise
/// the log's batches would queue behind megabytes of zeros.
const FILL_BYTES: usize = 64 << 10;
const FILL_PAUSE: Duration = Duration::from_millis(2);

/// Whether the log has space to grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskSpace {
    /// The next segment exists or can be created.
    #[default]
    Enough,
    /// The next segment cannot be created, but the current segment still has space. A leader should
    /// transfer leadership now.
    Low,
    /// All segments are full. Writes wait, unacknowledged, until there is space.
    Exhausted,
}

/// The log's need for disk space. The handle does not keep the log open.
pub(crate) struct LogSpace(pub(super) Weak<SegmentAllocator>);

impl LogSpace {
    /// Whether the last attempt to create a segment has failed for lack of space.
    pub(crate) fn is_lacking(&self) -> bool {
        let Some(allocator) = self.0.upgrade() else { return false };
        allocator.shared.state().disk_full_error.as_ref().is_some_and(is_out_of_space)
    }

    /// Fails the writes that wait for space. Raft cannot shut down while it waits for one.
    pub(crate) fn stop_waiting(&self) {
        if let Some(allocator) = self.0.upgrade() {
            allocator.close();
        }
    }
}

/// A segment ready to be filled.
pub(super) type BlankSegment = (SegmentNumber, Arc<dyn SegmentFile>);

#[derive(Debug)]
pub(super) struct SegmentAllocator {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug)]
struct Shared {
    dir: Arc<dyn LogDir>,
    owner: LogOwner,
    segment_bytes: u32,
    state: Mutex<State>,
    changed: Condvar,
    disk_space: watch::Sender<DiskSpace>,
    /// The first panic of the allocator's or the writer's thread.
    thread_panic: watch::Sender<Option<String>>,
}

#[derive(Debug)]
struct State {
    ready: VecDeque<BlankSegment>,
    /// The number of the next segment to create.
    next: SegmentNumber,
    /// The segments to remove, oldest first.
    discarded: VecDeque<SegmentNumber>,
    /// The error of the last attempt, while the disk is full.
    disk_full_error: Option<io::Error>,
    /// Whether the writer is blocked in `take`.
    is_waited_for: bool,
    /// The permanent error that has ended the creation of segments.
    failure: Option<(io::ErrorKind, String)>,
    /// A closing log does not wait for space.
    is_closing: bool,
    /// Tells the thread to end.
    is_done: bool,
}

impl SegmentAllocator {
    /// Starts the thread. `ready` has the existing blank segments, and `next` is the first unused
    /// number.
    pub(super) fn start(
        dir: Arc<dyn LogDir>,
        owner: LogOwner,
        segment_bytes: u32,
        ready: VecDeque<BlankSegment>,
        next: SegmentNumber,
    ) -> io::Result<Self> {
        let state = State {
            ready,
            next,
            discarded: VecDeque::new(),
            disk_full_error: None,
            is_waited_for: false,
            failure: None,
            is_closing: false,
            is_done: false,
        };
        let shared = Arc::new(Shared {
            dir,
            owner,
            segment_bytes,
            state: Mutex::new(state),
            changed: Condvar::new(),
            disk_space: watch::Sender::new(DiskSpace::Enough),
            thread_panic: watch::Sender::new(None),
        });
        let thread = std::thread::Builder::new().name("raft-log-supply".to_owned());
        let runs = shared.clone();
        let run = move || runs.report_panic_of("the log's allocator", || runs.run());
        let thread = Mutex::new(Some(thread.spawn(run)?));
        Ok(Self { shared, thread })
    }

    /// Waits for the next segment. Fails after a permanent error, or if the log is closing while
    /// the disk is full.
    pub(super) fn take(&self) -> io::Result<BlankSegment> {
        let mut state = self.shared.state();
        loop {
            if let Some(ready) = state.ready.pop_front() {
                state.is_waited_for = false;
                self.shared.changed(&state);
                return Ok(ready);
            }
            if let Some((kind, reason)) = &state.failure {
                return Err(io::Error::new(*kind, reason.clone()));
            }
            if let Some(reason) = state.disk_full_error.as_ref().filter(|_| state.is_closing) {
                let reason = format!("the Raft log was closed while the disk was full: {reason}");
                return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
            }
            state.is_waited_for = true;
            self.shared.changed(&state);
            self.shared.changed.wait(&mut state);
        }
    }

    /// Whether [`Self::take`] would return a segment at once.
    pub(super) fn has_blank(&self) -> bool {
        !self.shared.state().ready.is_empty()
    }

    /// Fails after the permanent error that has ended the creation of segments.
    pub(super) fn check_healthy(&self) -> io::Result<()> {
        match &self.shared.state().failure {
            Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone())),
            None => Ok(()),
        }
    }

    /// The first segment that a start after a power loss would find.
    pub(super) fn find_oldest_segment(&self) -> io::Result<Option<SegmentNumber>> {
        let names = self.shared.dir.names()?;
        self.shared.dir.sync()?;
        Ok(names.iter().filter_map(|name| SegmentNumber::from_file_name(name)).min())
    }

    /// Queues a segment for removal, after all older segments.
    pub(super) fn discard(&self, number: SegmentNumber) {
        let mut state = self.shared.state();
        state.discarded.push_back(number);
        self.shared.changed(&state);
    }

    pub(super) fn disk_space(&self) -> watch::Receiver<DiskSpace> {
        self.shared.disk_space.subscribe()
    }

    /// Runs the body of a thread of the log, and publishes a panic in [`Self::thread_panic`].
    pub(super) fn report_panic_of(&self, name: &str, body: impl FnOnce()) {
        self.shared.report_panic_of(name, body);
    }

    pub(super) fn thread_panic(&self) -> watch::Receiver<Option<String>> {
        self.shared.thread_panic.subscribe()
    }

    /// Stops the writer from waiting for disk space.
    pub(super) fn close(&self) {
        let mut state = self.shared.state();
        state.is_closing = true;
        self.shared.changed(&state);
    }

    /// Ends the thread.
    pub(super) fn stop(&self) {
        {
            let mut state = self.shared.state();
            state.is_done = true;
            self.shared.changed(&state);
        }
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // The thread reports its own panic.
            drop(thread.join());
        }
    }
}

enum Task {
    Remove(SegmentNumber),
    Create(SegmentNumber),
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Publishes the state of the disk space, and wakes the waiting threads.
    fn changed(&self, state: &State) {
        let is_stuck = state.disk_full_error.is_some() || state.failure.is_some();
        let disk_space = match (is_stuck, state.is_waited_for) {
            (false, _) => DiskSpace::Enough,
            (true, false) => DiskSpace::Low,
            (true, true) => DiskSpace::Exhausted,
        };
        self.disk_space
            .send_if_modified(|known| std::mem::replace(known, disk_space) != disk_space);
        self.changed.notify_all();
    }

    /// A panic also counts as a permanent error, so that the writer does not wait for a segment.
    fn report_panic_of(&self, name: &str, body: impl FnOnce()) {
        let Err(panic) = catch_panic(name, body) else { return };
        self.thread_panic.send_modify(|first| {
            first.get_or_insert_with(|| panic.clone());
        });
        let mut state = self.state();
        state.failure.get_or_insert((io::ErrorKind::Other, panic));
        self.changed(&state);
    }

    fn run(&self) {
        let mut backoff = RETRY_MIN;
        // Removals go first because they free space, unless a removal has just failed.
        let mut can_remove = true;
        while let Some(task) = self.next_task(can_remove) {
            let is_done = match task {
                Task::Remove(number) => self.remove(number),
                Task::Create(number) => self.create(number),
            };
            can_remove = is_done || matches!(task, Task::Create(_));
            backoff = if is_done { RETRY_MIN } else { self.pause(backoff) };
        }
    }

    fn next_task(&self, can_remove: bool) -> Option<Task> {
        let mut state = self.state();
        loop {
            if state.is_done {
                return None;
            }
            let is_needed = state.ready.is_empty() && state.failure.is_none();
            match state.discarded.front() {
                Some(number) if can_remove || !is_needed => return Some(Task::Remove(*number)),
                _ if is_needed => return Some(Task::Create(state.next)),
                _ => {}
            }
            self.changed.wait(&mut state);
        }
    }

    /// Sleeps before a retry, and returns the next pause. A stop or a newly discarded segment ends
    /// the sleep early.
    fn pause(&self, pause: Duration) -> Duration {
        let mut state = self.state();
        let discarded = state.discarded.len();
        let should_continue =
            |state: &mut State| !state.is_done && state.discarded.len() <= discarded;
        self.changed.wait_while_for(&mut state, should_continue, pause);
        (pause * 2).min(RETRY_MAX)
    }

    /// Pauses before a write of zeros, unless the log waits for the segment. Returns the bytes to
    /// write.
    fn next_fill_step(&self) -> usize {
        let is_urgent = |state: &State| state.is_waited_for || state.is_done;
        let may_pause = |state: &mut State| !is_urgent(state);
        let mut state = self.state();
        self.changed.wait_while_for(&mut state, may_pause, FILL_PAUSE);
        if is_urgent(&state) { FILL_BYTES_MAX } else { FILL_BYTES }
    }

    /// Returns whether the segment is gone.
    fn remove(&self, number: SegmentNumber) -> bool {
        // Remove segments durably and in order, because a gap would look like damage.
        let gone = self.dir.remove(&number.file_name()).and_then(|()| self.dir.sync());
        match gone {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, segment = number.0, "cannot remove an old Raft log segment, trying again");
                false
            }
            _ => {
                self.state().discarded.pop_front();
                true
            }
        }
    }

    /// Returns false if the disk is full.
    fn create(&self, number: SegmentNumber) -> bool {
        let header = Header { owner: self.owner, number, bytes: self.segment_bytes };
        let created = create_segment(&*self.dir, header, &[], &|| self.next_fill_step());
        let mut state = self.state();
        match created {
            Ok(file) => {
                if state.disk_full_error.take().is_some() {
                    tracing::info!("the disk has space for the Raft log again");
                }
                state.ready.push_back((number, file));
                state.next = number.next();
            }
            Err(error) if is_transient(&error) => {
                if state.disk_full_error.is_none() {
                    tracing::error!(%error, "disk full or resources exhausted: cannot create the next Raft log segment; free some space, or writes will wait");
                }
                state.disk_full_error = Some(error);
            }
            Err(error) => {
                tracing::error!(%error, "cannot create the next Raft log segment: check the disk, then restart this node");
                state.failure = Some((error.kind(), error.to_string()));
            }
        }
        self.changed(&state);
        state.disk_full_error.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory whose operations all end with the function's error or panic.
    #[derive(Debug)]
    struct BrokenDir(fn() -> io::Error);

    impl LogDir for BrokenDir {
        fn names(&self) -> io::Result<Vec<String>> {
            Err(self.0())
        }
        fn open(&self, _: &str) -> io::Result<Arc<dyn SegmentFile>> {
            Err(self.0())
        }
        fn create(&self, _: &str, _: u64) -> io::Result<Arc<dyn SegmentFile>> {
            Err(self.0())
        }
        fn rename(&self, _: &str, _: &str) -> io::Result<()> {
            Err(self.0())
        }
        fn remove(&self, _: &str) -> io::Result<()> {
            Err(self.0())
        }
        fn sync(&self) -> io::Result<()> {
            Err(self.0())
        }
    }

    fn start(fault: fn() -> io::Error) -> SegmentAllocator {
        let owner = LogOwner { domain: [7; 16], raft_id: 1 };
        let dir = Arc::new(BrokenDir(fault));
        SegmentAllocator::start(dir, owner, 1 << 20, VecDeque::new(), SegmentNumber(1)).unwrap()
    }

    #[test]
    fn a_panic_is_published_and_fails_the_waiting_writer() {
        let allocator = start(|| panic!("no disk"));
        let expected = "the log's allocator panicked: no disk";
        assert_eq!(allocator.take().unwrap_err().to_string(), expected);
        assert_eq!(allocator.thread_panic().borrow().as_deref(), Some(expected));
        allocator.stop();
    }

    #[tokio::test]
    async fn a_permanent_error_shows_before_the_writer_needs_the_segment() {
        let allocator = start(|| io::ErrorKind::PermissionDenied.into());
        let mut space = allocator.disk_space();
        let is_low = space.wait_for(|space| *space == DiskSpace::Low);
        tokio::time::timeout(Duration::from_secs(60), is_low).await.unwrap().unwrap();
        allocator.stop();
    }
}
