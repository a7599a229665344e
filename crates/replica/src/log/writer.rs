//! The only thread that writes the Raft log. `LogStore` queues the requests. A *commit* here is one
//! durable write to the local disk; only `Committed` and `committed` refer to Raft's commit index.
//! Requests that arrive during one commit form the next group commit.
//!
//! After a failed commit, all later commits fail too, because the content of the disk is unknown
//! after a failed fsync. A full disk is no failure: the commit and its callers wait for space. Each
//! commit ends with a MAC, so the first commit also waits for the MAC key, which the node learns
//! when it is unsealed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::format::record::LogChange;
use super::journal::Journal;
use super::memory::{AppendNumber, MemoryLog};
use crate::disk::DiskMac;
use crate::histogram::{Histogram, MovingAverage};
use crate::panics::catch_panic;
use crate::rollback::DurablePosition;
use crate::types::{Entry, Flushed, LogId, Vote};

/// The name of the thread in the report of a panic.
pub(super) const WRITER: &str = "the log's writer";
/// A group is closed at this size. Further requests wait for the next commit.
const COMMIT_BYTES_MAX: usize = 2 << 20;

/// Tells a caller that its request is durable.
pub(super) type DoneSender = oneshot::Sender<io::Result<()>>;

pub(super) struct QueuedWrite {
    pub(super) request: WriteRequest,
    /// Raft's commit index travels with the next request, which saves waking the thread. Losing the
    /// value only means more catching up after a restart.
    pub(super) committed: Option<LogId>,
}

pub(super) enum WriteRequest {
    Append {
        entries: Vec<Entry>,
        /// The total length of the records.
        bytes: usize,
        number: AppendNumber,
        flushed: Flushed,
    },
    Truncate {
        last: Option<LogId>,
        done: DoneSender,
    },
    Purge {
        upto: LogId,
        done: DoneSender,
    },
    Vote {
        vote: Vote,
        done: DoneSender,
    },
    /// The last request.
    Close,
    /// Forces a commit, so that the log ends with a MAC under the current key.
    Mac {
        done: DoneSender,
    },
    /// Forces a commit that begins a new segment, if a blank one is ready.
    Roll {
        done: DoneSender,
    },
}

/// Bytes of appends that were queued and are not durable, and the speed of the disk.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    shrank: Notify,
    /// The durations of the durable writes.
    pub(crate) write_times: Histogram,
    pub(crate) write_time: MovingAverage,
}

impl Backlog {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn take(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shrank.notify_waiters();
    }

    /// Resolves after the first write that ends after this call.
    pub(crate) fn next_write(&self) -> impl Future<Output = ()> {
        self.shrank.notified()
    }

    /// Waits until no more than `max` bytes are queued.
    pub(super) async fn wait_until_below(&self, max: usize) {
        loop {
            let shrank = self.shrank.notified();
            if self.bytes.load(Ordering::Relaxed) <= max {
                return;
            }
            shrank.await;
        }
    }
}

pub(super) struct Writer {
    pub(super) journal: Journal,
    pub(super) memory: Arc<Mutex<MemoryLog>>,
    pub(super) durable: Arc<DurablePosition>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) requests: Receiver<QueuedWrite>,
    pub(super) mac: Arc<DiskMac>,
    /// A new committed log id, to be written with the next commit.
    pub(super) committed: Option<Option<LogId>>,
}

/// The changes of one group commit, and the waiting callers.
#[derive(Default)]
struct CommitGroup {
    changes: Vec<LogChange>,
    bytes: usize,
    appended: AppendNumber,
    waiters: Vec<Waiter>,
}

enum Waiter {
    Flushed(Flushed),
    DoneSender(DoneSender),
}

impl Writer {
    /// Runs until all handles of the log are dropped, then writes the last committed log id.
    pub(super) fn run(mut self) {
        while let Some(group) = self.next_group() {
            self.write(group);
        }
        if self.committed.is_some() {
            self.write(CommitGroup::default());
        }
    }

    /// Waits for a request, and adds the other queued requests. `None` if no handle is left.
    fn next_group(&mut self) -> Option<CommitGroup> {
        let mut group = CommitGroup::default();
        loop {
            let QueuedWrite { request, committed } = if group.waiters.is_empty() {
                self.requests.recv().ok()?
            } else {
                match self.requests.try_recv() {
                    Ok(request) => request,
                    Err(TryRecvError::Empty | TryRecvError::Disconnected) => return Some(group),
                }
            };
            if committed != self.committed.unwrap_or(self.journal.durable().committed) {
                self.committed = Some(committed);
            }
            self.take(request, &mut group);
            if group.bytes >= COMMIT_BYTES_MAX {
                return Some(group);
            }
        }
    }

    fn take(&mut self, request: WriteRequest, group: &mut CommitGroup) {
        let (change, done) = match request {
            WriteRequest::Append { entries, bytes, number, flushed } => {
                group.changes.extend(entries.into_iter().map(LogChange::Append));
                group.bytes += bytes;
                group.appended = number;
                group.waiters.push(Waiter::Flushed(flushed));
                return;
            }
            WriteRequest::Close => return,
            WriteRequest::Roll { done } => {
                self.journal.request_roll();
                return self.take(WriteRequest::Mac { done }, group);
            }
            WriteRequest::Mac { done } => {
                // The journal skips an empty commit, so repeat the committed log id as content.
                self.committed.get_or_insert(self.journal.durable().committed);
                group.waiters.push(Waiter::DoneSender(done));
                return;
            }
            WriteRequest::Truncate { last, done } => (LogChange::Truncate(last), done),
            WriteRequest::Purge { upto, done } => (LogChange::Purge(upto), done),
            WriteRequest::Vote { vote, done } => (LogChange::Vote(vote), done),
        };
        group.changes.push(change);
        group.waiters.push(Waiter::DoneSender(done));
    }

    fn write(&mut self, mut group: CommitGroup) {
        group.changes.extend(self.committed.take().map(LogChange::Committed));
        let result = self.commit(&group.changes);
        let failure = {
            let mut memory = self.memory.lock();
            match result {
                Ok(()) => {
                    let meta = self.journal.durable();
                    memory.set_vote(meta.vote);
                    self.durable.set(meta.vote, meta.bounds.last);
                    for (index, slot) in self.journal.take_placed() {
                        memory.set_slot(index, slot);
                    }
                    memory.mark_flushed(group.appended);
                    None
                }
                Err(error) => {
                    memory.fail(error.to_string());
                    Some((error.kind(), error.to_string()))
                }
            }
        };
        for waiter in group.waiters {
            let result = match &failure {
                None => Ok(()),
                Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone())),
            };
            match waiter {
                Waiter::Flushed(flushed) => flushed.io_completed(result),
                // The caller may have gone away.
                Waiter::DoneSender(done) => drop(done.send(result)),
            }
        }
        self.backlog.take(group.bytes);
    }

    /// Turns a panic into a failed commit, so that no caller waits forever.
    fn commit(&mut self, changes: &[LogChange]) -> io::Result<()> {
        let closed = |_| {
            io::Error::other(
                "the Raft log was closed before its key was known; nothing was written",
            )
        };
        let key = self.mac.wait().map_err(closed)?;
        self.memory.lock().check_healthy()?;
        let journal = &mut self.journal;
        let commit = || {
            changes.iter().try_for_each(|change| journal.add(change, key.as_deref()))?;
            journal.commit(key.as_deref())
        };
        let began = Instant::now();
        let outcome = catch_panic(WRITER, commit);
        let duration = began.elapsed();
        self.backlog.write_times.observe(duration);
        self.backlog.write_time.observe(duration);
        outcome.unwrap_or_else(|panic| Err(io::Error::other(panic)))
    }
}
