//! The handle of the Raft log, and its implementation of openraft's storage traits.

use std::fmt::Debug;
use std::ops::{Bound, Range, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;
use std::{fs, io};

use futures::{Stream, TryStreamExt, stream};
use openraft::storage::{LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::{oneshot, watch};

use super::allocator::{Room, Supply};
use super::dir::{Folder, OsFolder};
use super::error::OpenError;
use super::format::history::Ending;
use super::format::ids::Owner;
use super::format::record::{Bounds, framed_len};
use super::format::segment::{FORMAT, SEGMENT_BYTES, SEGMENT_BYTES_MIN};
use super::journal::{Journal, create, record_bytes_max};
use super::memory::Memory;
use super::read::Files;
use super::replay::{Fault, numbers};
use super::writer::{Backlog, Done, Op, Writer};
use crate::codec::ENTRY_BYTES_MAX;
use crate::disk::{DiskMac, sync_dir};
use crate::rollback::Durable;
use crate::types::{Entry, Flushed, LogId, Types, Vote};

/// The size limit of one read for replication or apply. A larger entry is read alone.
pub const READ_BYTES_MAX: usize = 1 << 20;
/// `append` waits while more bytes are queued for the disk. Only a full or hanging disk reaches the
/// limit.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The log file of an earlier build, in the parent directory.
const EARLIER: &str = "raft.redb";

/// A handle of one replica's Raft log. Dropping the last clone closes the log. Closing waits for
/// the queued writes, but not for space on a full disk.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    ending: Ending,
    mac: Arc<DiskMac>,
    files: Arc<Files>,
    supply: Arc<Supply>,
    memory: Arc<Mutex<Memory>>,
    durable: Arc<Durable>,
    backlog: Arc<Backlog>,
    entry_bytes_max: usize,
    /// Taken when the log closes.
    ops: Option<Sender<Op>>,
    writer: Option<JoinHandle<()>>,
}

/// A weak handle that can append a MAC under the current key.
pub(crate) struct Coder(Weak<Inner>);

impl Coder {
    /// Returns when the MAC is durable.
    pub(crate) async fn write_code(&self) -> io::Result<()> {
        let closed = || io::Error::other("the Raft log is closed");
        let log = LogStore { inner: self.0.upgrade().ok_or_else(closed)? };
        log.durable(|done| Op::Code { done }).await
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.ops.take();
        self.mac.close();
        self.supply.close();
        if let Some(writer) = self.writer.take() {
            // A panic of the writer was already reported to all waiting callers.
            drop(writer.join());
        }
        self.supply.stop();
    }
}

impl LogStore {
    /// Opens and checks the log in the directory `path`, or creates a log if the directory is
    /// missing. The log has no MACs. Blocks the thread.
    pub fn open(path: &Path, owner: Owner) -> Result<Self, OpenError> {
        Self::open_with(path, owner, Arc::new(DiskMac::without()))
    }

    /// Like [`LogStore::open`], for a log with MACs. Nothing is written before the key is known.
    pub(crate) fn open_with(
        path: &Path,
        owner: Owner,
        mac: Arc<DiskMac>,
    ) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io { path: path.to_owned(), source };
        let earlier = path.with_file_name(EARLIER);
        if earlier.try_exists().map_err(failed)? {
            return Err(OpenError::Earlier { path: earlier });
        }
        if !path.try_exists().map_err(failed)? {
            create_folder(path, owner).map_err(failed)?;
        }
        // Sync an existing directory too: its creator may have been killed before the sync.
        sync_dir(parent(path)).map_err(failed)?;
        let folder = OsFolder::lock(path).map_err(failed)?;
        let folder = folder.ok_or_else(|| OpenError::InUse { path: path.to_owned() })?;
        Self::start(Arc::new(folder), owner, SEGMENT_BYTES, path, mac)
    }

    /// Like [`LogStore::open`], with a custom directory and segment size, so that tests can inject
    /// faults. An empty directory is a new log.
    pub fn open_on(
        folder: Arc<dyn Folder>,
        owner: Owner,
        segment_bytes: u32,
    ) -> Result<Self, OpenError> {
        let path = PathBuf::from(format!("{folder:?}"));
        let failed = |source| OpenError::Io { path: path.clone(), source };
        let segment_bytes = segment_bytes.max(SEGMENT_BYTES_MIN).next_multiple_of(4096);
        if numbers(&*folder).map_err(failed)?.is_empty() {
            create(&*folder, owner, segment_bytes).map_err(failed)?;
        }
        Self::start(folder, owner, segment_bytes, &path, Arc::new(DiskMac::without()))
    }

    pub(super) fn start(
        folder: Arc<dyn Folder>,
        owner: Owner,
        segment_bytes: u32,
        path: &Path,
        mac: Arc<DiskMac>,
    ) -> Result<Self, OpenError> {
        let mut memory = Memory::default();
        let path = || path.to_owned();
        let journal = Journal::open(folder, owner, segment_bytes, &mut memory);
        let (journal, ending) = journal.map_err(|fault| match fault {
            Fault::Io(source) => OpenError::Io { path: path(), source },
            Fault::Damage(damage) => OpenError::Damaged { path: path(), damage },
            Fault::Format(found) => OpenError::Format { path: path(), found, known: FORMAT },
        })?;
        let (files, supply) = (journal.files(), journal.supply());
        let memory = Arc::new(Mutex::new(memory));
        let durable = Arc::new(Durable::default());
        let head = journal.durable();
        durable.set(head.vote, head.bounds.last);
        let backlog = Arc::new(Backlog::default());
        let (ops, queue) = channel();
        let writer = Writer {
            journal,
            memory: memory.clone(),
            durable: durable.clone(),
            backlog: backlog.clone(),
            ops: queue,
            mac: mac.clone(),
            committed: None,
        };
        let thread = std::thread::Builder::new().name("raft-log".to_owned());
        let writer = thread
            .spawn(move || writer.run())
            .map_err(|source| OpenError::Io { path: path(), source })?;
        let entry_bytes_max = record_bytes_max(segment_bytes);
        let (ops, writer) = (Some(ops), Some(writer));
        let inner = Inner {
            ending,
            mac,
            files,
            supply,
            memory,
            durable,
            backlog,
            entry_bytes_max,
            ops,
            writer,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The end of the log at the time of opening.
    pub fn ending(&self) -> Ending {
        self.inner.ending
    }

    /// Checks that the log and a snapshot that ends at `last` have one history. The two files have separate MACs, so an
    /// attacker could pair a snapshot with entries that the node has since truncated.
    pub(crate) async fn check_snapshot(&self, last: Option<LogId>) -> io::Result<()> {
        let Some(last) = last else { return Ok(()) };
        match self.read(last.index..last.index.saturating_add(1), 0).await?.first() {
            Some(Entry { log_id, .. }) if *log_id != last => Err(refused(format!(
                "the snapshot ends at {last}, but the log has {log_id}: the files come from different times; use another disk"
            ))),
            _ => Ok(()),
        }
    }

    /// The shared position of the disk, which advances with each commit.
    pub fn held(&self) -> Arc<Durable> {
        self.inner.durable.clone()
    }

    /// Subscribes to the state of the free disk space.
    pub fn room(&self) -> watch::Receiver<Room> {
        self.inner.supply.room()
    }

    /// The returned handle does not keep the log open.
    pub(crate) fn coder(&self) -> Coder {
        Coder(Arc::downgrade(&self.inner))
    }

    /// Bytes on disk of the entries since the last purge.
    pub fn bytes_since_purge(&self) -> u64 {
        self.memory().bytes()
    }

    /// The last purged log id and the last log id.
    pub fn log_state(&self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        memory.sound()?;
        let Bounds { purged, last, .. } = memory.bounds();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    /// The durable vote.
    pub fn vote(&self) -> io::Result<Option<Vote>> {
        let memory = self.memory();
        memory.sound()?;
        Ok(memory.head().vote)
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        // A panic under the lock leaves the bounds consistent: a step is either done or not begun.
        self.inner.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the existing entries of `range`, as far as they fit into `bytes_max`.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        loop {
            let plan = {
                let memory = self.memory();
                memory.sound()?;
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

    fn queue(&self, op: Op) -> io::Result<()> {
        let ops = self.inner.ops.as_ref();
        let sent = ops.is_some_and(|ops| ops.send(op).is_ok());
        if sent { Ok(()) } else { Err(io::Error::other("the Raft log's writer has stopped")) }
    }

    async fn durable(&self, op: impl FnOnce(Done) -> Op) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.queue(op(done))?;
        let lost = |_| io::Error::other("the Raft log's writer has stopped");
        answer.await.map_err(lost)?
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
        self.memory().sound()?;
        let vote = *vote;
        self.durable(|done| Op::Vote { vote, done }).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut memory = self.memory();
        memory.sound()?;
        memory.set_committed(committed);
        self.queue(Op::Committed(committed))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let memory = self.memory();
        memory.sound()?;
        Ok(memory.head().committed)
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
        self.inner.backlog.below(BACKLOG_BYTES_MAX).await;
        let mut memory = self.memory();
        memory.sound()?;
        let mut bounds = memory.bounds();
        for (entry, _) in &sized {
            if !bounds.continues_with(entry.log_id) {
                let (id, last) = (entry.log_id, bounds.last);
                return Err(refused(format!("entry {id} does not follow {last:?}")));
            }
            bounds.append(entry.log_id);
        }
        let entries = sized.iter().map(|(entry, _)| entry.clone()).collect();
        let number = memory.append(sized);
        self.inner.backlog.add(total);
        // Queued under the lock, so that the queue has the operations in the order of the bounds.
        self.queue(Op::Append { entries, bytes: total, number, flushed: callback })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // Raft never truncates committed entries unless a member's disk was altered. The error
        // stops this node.
        let committed = self.memory().head().committed;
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
            Op::Truncate { last, done }
        })
        .await
    }

    /// Does not wait for the disk, because openraft purges during its start, when writes are not
    /// allowed yet. If a crash undoes a purge, openraft repeats the purge.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut memory = self.memory();
        memory.sound()?;
        memory.purge(upto);
        let (done, _) = oneshot::channel();
        self.queue(Op::Purge { upto, done })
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

    /// Reads the entries for apply in pages, so that a long backlog is never in memory at once.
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

/// Creates a log atomically, so that a directory without segments always means damage.
fn create_folder(path: &Path, owner: Owner) -> io::Result<()> {
    let unfinished = path.with_added_extension("tmp");
    match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::create_dir(&unfinished)?,
    }
    let folder = OsFolder::lock(&unfinished)?;
    let folder = folder.ok_or_else(|| io::Error::from(io::ErrorKind::ResourceBusy))?;
    create(&folder, owner, SEGMENT_BYTES)?;
    fs::rename(&unfinished, path)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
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
