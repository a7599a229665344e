//! The handle of the Raft log, and its implementation of openraft's storage traits.
//!
//! A write updates the `MemoryLog` and queues a request for the writer thread, which makes the
//! request durable in the log's files (*segments*). A vote reaches the `MemoryLog` only once it is
//! durable. A read takes recent entries from the `MemoryLog`, and older entries from the files.
//!
//! The log carries MACs against tampering. A node learns the MAC key only when it is unsealed, and
//! queued writes wait until then.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use futures::{Stream, TryStreamExt, stream};
use openraft::storage::{LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use super::allocator::{DiskSpace, LogSpace, SegmentAllocator};
use super::dir::LogDir;
use super::error::OpenError;
use super::format::history::LogEnd;
use super::format::ids::LogOwner;
use super::format::record::{Bounds, framed_len};
use super::format::segment::{FORMAT, SEGMENT_BYTES, SEGMENT_BYTES_MIN};
use super::journal::{Journal, create_first_segment, record_bytes_max};
use super::lock::lock_log_dir;
use super::memory::MemoryLog;
use super::read::OpenFiles;
use super::replay::{ReplayError, segment_numbers};
use super::tail::LogTail;
use super::writer::{Backlog, DoneSender, QueuedWrite, WRITER, WriteRequest, Writer};
use crate::codec::ENTRY_BYTES_MAX;
use crate::disk::DiskMac;
use crate::rollback::DurablePosition;
use crate::types::{Entry, Flushed, LogId, Types, Vote};

/// The size limit of one read for replication or apply. A larger entry is read alone.
pub const READ_BYTES_MAX: usize = 1 << 20;
/// `append` waits while more bytes are queued for the disk. Only a full or hanging disk reaches the
/// limit.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// A handle of one replica's Raft log. Dropping the last clone closes the log. Closing waits for
/// the queued writes, but not for space on a full disk.
#[derive(Clone)]
pub struct LogStore {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    log_end: LogEnd,
    mac: Arc<DiskMac>,
    pub(super) files: Arc<OpenFiles>,
    pub(super) allocator: Arc<SegmentAllocator>,
    memory: Arc<Mutex<MemoryLog>>,
    durable: Arc<DurablePosition>,
    backlog: Arc<Backlog>,
    tail: Arc<LogTail>,
    entry_bytes_max: usize,
    /// Taken when the log closes.
    requests: Option<Sender<QueuedWrite>>,
    writer: Option<JoinHandle<()>>,
}

/// A handle that does not keep the log open.
pub(crate) struct WeakLog(Weak<Inner>);

impl WeakLog {
    pub(crate) fn open(&self) -> io::Result<LogStore> {
        let inner = self.0.upgrade().ok_or_else(|| io::Error::other("the Raft log is closed"))?;
        Ok(LogStore { inner })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(requests) = self.requests.take() {
            let committed = self.memory.lock().meta().committed;
            // The writer may have stopped.
            let _ = requests.send(QueuedWrite { request: WriteRequest::Close, committed });
        }
        self.mac.close();
        self.allocator.close();
        if let Some(writer) = self.writer.take() {
            // The thread reports its own panic.
            drop(writer.join());
        }
        self.allocator.stop();
    }
}

impl LogStore {
    /// Opens and checks the log in the directory `path`, or creates a log if the directory is
    /// missing. The log has no MACs. Blocks the thread.
    pub fn open(path: &Path, owner: LogOwner) -> Result<Self, OpenError> {
        Self::open_with(path, owner, Arc::new(DiskMac::disabled()))
    }

    /// Like [`LogStore::open`], for a log with MACs. Nothing is written before the key is known.
    pub(crate) fn open_with(
        path: &Path,
        owner: LogOwner,
        mac: Arc<DiskMac>,
    ) -> Result<Self, OpenError> {
        Self::open_locked(lock_log_dir(path, owner)?, path, owner, mac)
    }

    /// The slow second step of opening, after [`lock_log_dir`].
    pub(crate) fn open_locked(
        dir: Arc<dyn LogDir>,
        path: &Path,
        owner: LogOwner,
        mac: Arc<DiskMac>,
    ) -> Result<Self, OpenError> {
        Self::start(dir, owner, SEGMENT_BYTES, path, mac)
    }

    /// Like [`LogStore::open`], with a custom directory and segment size, so that tests can inject
    /// faults. An empty directory is a new log.
    pub fn open_on(
        dir: Arc<dyn LogDir>,
        owner: LogOwner,
        segment_bytes: u32,
    ) -> Result<Self, OpenError> {
        let path = PathBuf::from(format!("{dir:?}"));
        let failed = |source| OpenError::Io { path: path.clone(), source };
        let segment_bytes = segment_bytes.max(SEGMENT_BYTES_MIN).next_multiple_of(4096);
        if segment_numbers(&*dir).map_err(failed)?.is_empty() {
            create_first_segment(&*dir, owner, segment_bytes).map_err(failed)?;
        }
        Self::start(dir, owner, segment_bytes, &path, Arc::new(DiskMac::disabled()))
    }

    pub(super) fn start(
        dir: Arc<dyn LogDir>,
        owner: LogOwner,
        segment_bytes: u32,
        path: &Path,
        mac: Arc<DiskMac>,
    ) -> Result<Self, OpenError> {
        let mut memory = MemoryLog::default();
        let path = || path.to_owned();
        let journal = Journal::open(dir, owner, segment_bytes, &mut memory);
        let (journal, log_end) = journal.map_err(|error| match error {
            ReplayError::Io(source) => OpenError::Io { path: path(), source },
            ReplayError::Damage(damage) => OpenError::Damaged { path: path(), damage },
            ReplayError::Format(1) => OpenError::NeedsMigration { path: path() },
            ReplayError::Format(found) => OpenError::Format { path: path(), found, known: FORMAT },
            ReplayError::UnknownKind { batch, kind } => {
                OpenError::UnknownKind { path: path(), batch, kind }
            }
        })?;
        let (files, allocator) = (journal.files(), journal.allocator());
        let memory = Arc::new(Mutex::new(memory));
        let durable = Arc::new(DurablePosition::default());
        let meta = journal.durable();
        durable.set(meta.vote, meta.bounds.last);
        let backlog = Arc::new(Backlog::default());
        let (requests, queue) = channel();
        let writer = Writer {
            journal,
            memory: memory.clone(),
            durable: durable.clone(),
            backlog: backlog.clone(),
            requests: queue,
            mac: mac.clone(),
            committed: None,
        };
        let thread = std::thread::Builder::new().name("raft-log".to_owned());
        let watcher = allocator.clone();
        let writer = thread
            .spawn(move || watcher.report_panic_of(WRITER, || writer.run()))
            .map_err(|source| OpenError::Io { path: path(), source })?;
        let entry_bytes_max = record_bytes_max(segment_bytes);
        let (requests, writer) = (Some(requests), Some(writer));
        let inner = Inner {
            log_end,
            mac,
            files,
            allocator,
            tail: Arc::new(LogTail::new(memory.clone())),
            memory,
            durable,
            backlog,
            entry_bytes_max,
            requests,
            writer,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The end of the log at the time of opening.
    pub fn log_end(&self) -> LogEnd {
        self.inner.log_end
    }

    /// Checks that the log does not contradict a snapshot that ends at `last`. The log and the
    /// snapshot have separate MACs. So an attacker could pair the snapshot with an older copy of
    /// the log, whose entries the node has since truncated.
    pub(crate) async fn check_snapshot(&self, last: Option<LogId>) -> io::Result<()> {
        let Some(last) = last else { return Ok(()) };
        match self.read(last.index..last.index.saturating_add(1), 0).await?.first() {
            Some(Entry { log_id, .. }) if *log_id != last => Err(refused(format!(
                "the snapshot ends at {last}, but the log has {log_id}: the files come from different times; use another disk"
            ))),
            _ => Ok(()),
        }
    }

    /// The durable vote and log end, which advance with each write. Peers use the position to
    /// detect a rollback of this disk.
    pub fn disk_position(&self) -> Arc<DurablePosition> {
        self.inner.durable.clone()
    }

    /// Subscribes to the state of the free disk space.
    pub fn disk_space(&self) -> watch::Receiver<DiskSpace> {
        self.inner.allocator.disk_space()
    }

    /// Receives the first panic that has ended a thread of the log.
    pub(crate) fn thread_panic(&self) -> watch::Receiver<Option<String>> {
        self.inner.allocator.thread_panic()
    }

    pub(crate) fn space(&self) -> LogSpace {
        LogSpace(Arc::downgrade(&self.inner.allocator))
    }

    pub(crate) fn backlog(&self) -> Arc<Backlog> {
        self.inner.backlog.clone()
    }

    pub(crate) fn tail(&self) -> Arc<LogTail> {
        self.inner.tail.clone()
    }

    pub(crate) fn downgrade(&self) -> WeakLog {
        WeakLog(Arc::downgrade(&self.inner))
    }

    /// Appends a MAC under the current key, and returns when it is durable.
    pub(crate) async fn write_mac(&self) -> io::Result<()> {
        self.durable(|done| WriteRequest::Mac { done }).await
    }

    /// Bytes on disk of the entries since the last purge.
    pub fn bytes_since_purge(&self) -> u64 {
        self.memory().bytes()
    }

    /// The last purged log id and the last log id.
    pub fn log_state(&self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        memory.check_healthy()?;
        let Bounds { purged, last, .. } = memory.bounds();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    /// The durable vote.
    pub fn vote(&self) -> io::Result<Option<Vote>> {
        let memory = self.memory();
        memory.check_healthy()?;
        Ok(memory.meta().vote)
    }

    fn memory(&self) -> MutexGuard<'_, MemoryLog> {
        // A panic under the lock leaves the bounds consistent: a step is either done or not begun.
        self.inner.memory.lock()
    }

    /// Reads the existing entries of `range`, as far as they fit into `bytes_max`.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        loop {
            let plan = {
                let memory = self.memory();
                memory.check_healthy()?;
                memory.plan(range.clone(), bytes_max)
            };
            if plan.disk.is_empty() {
                return Ok(plan.recent);
            }
            let files = self.inner.files.clone();
            let reading = move || files.read(plan.start, &plan.disk);
            let older = tokio::task::spawn_blocking(reading).await;
            if self.memory().removals() != plan.removals {
                // A truncation or purge came in between: the two parts may not fit together.
                continue;
            }
            let mut entries = older.map_err(io::Error::other)??;
            entries.extend(plan.recent);
            return Ok(entries);
        }
    }

    fn queue(&self, request: WriteRequest) -> io::Result<()> {
        let requests = self.inner.requests.as_ref();
        // Sent under the lock, so that the commit index in the queue never falls.
        let memory = self.memory();
        let queued = QueuedWrite { request, committed: memory.meta().committed };
        let sent = requests.is_some_and(|requests| requests.send(queued).is_ok());
        if sent { Ok(()) } else { Err(io::Error::other("the Raft log's writer has stopped")) }
    }

    /// Queues a request, and waits until the request is durable.
    pub(super) async fn durable(
        &self,
        request: impl FnOnce(DoneSender) -> WriteRequest,
    ) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.queue(request(done))?;
        let lost = |_| io::Error::other("the Raft log's writer has stopped");
        result.await.map_err(lost)?
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.log_state()
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.memory().check_healthy()?;
        let vote = *vote;
        self.durable(|done| WriteRequest::Vote { vote, done }).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut memory = self.memory();
        memory.check_healthy()?;
        memory.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let memory = self.memory();
        memory.check_healthy()?;
        Ok(memory.meta().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: Flushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut total = 0;
        let mut sized = Vec::new();
        for entry in entries {
            let bytes = framed_len(&entry);
            let max = ENTRY_BYTES_MAX.min(self.inner.entry_bytes_max);
            if bytes > max {
                let id = entry.log_id;
                return Err(refused(format!("entry {id} has {bytes} bytes, more than {max}")));
            }
            total += bytes;
            sized.push((entry, bytes));
        }
        if sized.is_empty() {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        self.inner.backlog.wait_until_below(BACKLOG_BYTES_MAX).await;
        let mut memory = self.memory();
        memory.check_healthy()?;
        let mut bounds = memory.bounds();
        for (entry, _) in &sized {
            if !bounds.continues_with(entry.log_id) {
                let (id, last) = (entry.log_id, bounds.last);
                return Err(refused(format!("entry {id} does not follow {last:?}")));
            }
            bounds.append(entry.log_id);
        }
        self.inner.tail.record_append(sized[0].0.log_id);
        let entries = sized.iter().map(|(entry, _)| entry.clone()).collect();
        let number = memory.append(sized);
        self.inner.backlog.add(total);
        // openraft makes one change at a time, so the queue has them in the order of the bounds.
        drop(memory);
        self.queue(WriteRequest::Append { entries, bytes: total, number, flushed: callback })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // Raft never truncates committed entries unless a member's disk was altered. The error
        // stops this node.
        let committed = self.memory().meta().committed;
        if let Some(committed) = committed.filter(|id| last.is_none_or(|it| it.index < id.index)) {
            return Err(refused(format!("{committed} was committed and cannot be truncated")));
        }
        if let Some(last) = last {
            let found = self.read(last.index..last.index.saturating_add(1), 0).await?;
            if found.first().is_some_and(|entry| entry.log_id != last) {
                return Err(refused(format!("cannot truncate after {last}: it is not in the log")));
            }
        }
        self.durable(|done| {
            let mut memory = self.memory();
            memory.truncate_after(last);
            WriteRequest::Truncate { last, done }
        })
        .await
    }

    /// Does not wait for the disk, because openraft purges during its start, when writes still wait
    /// for the MAC key. If a crash undoes a purge, openraft repeats the purge.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut memory = self.memory();
        memory.check_healthy()?;
        memory.purge(upto);
        drop(memory);
        let (done, _) = oneshot::channel();
        self.queue(WriteRequest::Purge { upto, done })
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(half_open(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }

    /// Reads the entries for one replication message.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let found = self.read(start..end, READ_BYTES_MAX).await?;
        // openraft assumes that the result begins at `start`. After a concurrent purge, later
        // entries would leave a hole in the follower's log. An empty result is sent as a heartbeat.
        let joins = found.first().is_none_or(|first| first.log_id.index == start);
        Ok(if joins { found } else { Vec::new() })
    }

    /// Reads the entries for apply in pages, so that no single read of the disk is large.
    /// Stops at the end of the log, and fails instead of skipping a purged entry.
    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let whole = (self.clone(), half_open(&range));
        let steps = stream::try_unfold(whole, |(log, range)| async move {
            let found = log.read(range.clone(), READ_BYTES_MAX).await?;
            let (Some(first), Some(last)) = (found.first(), found.last()) else { return Ok(None) };
            if first.log_id.index != range.start {
                return Err(refused(format!(
                    "entry {} was purged before it was read",
                    range.start
                )));
            }
            let rest = last.log_id.index + 1..range.end;
            Ok(Some((stream::iter(found.into_iter().map(Ok)), (log, rest))))
        });
        Box::pin(steps.try_flatten())
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn refused(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}
