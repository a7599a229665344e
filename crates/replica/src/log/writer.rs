//! The only thread that writes the log. Requests that arrive during one commit form the next group
//! commit.
//!
//! After a failed commit, all later commits fail too, because the content of the disk is unknown
//! after a failed fsync. A full disk is no failure: the commit and its callers wait for space. The
//! first commit also waits for the disk key.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{Notify, oneshot};

use super::format::record::Change;
use super::journal::Journal;
use super::memory::{AppendNumber, Memory};
use crate::disk::DiskMac;
use crate::rollback::Durable;
use crate::types::{Entry, Flushed, LogId, Vote};

/// A group is closed at this size. Further requests wait for the next commit.
const COMMIT_BYTES_MAX: usize = 2 << 20;

/// Tells a caller that its request is durable.
pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// A queued write.
pub(super) enum Op {
    Append {
        entries: Vec<Entry>,
        /// The total length of the records.
        bytes: usize,
        number: AppendNumber,
        flushed: Flushed,
    },
    Truncate {
        last: Option<LogId>,
        done: Done,
    },
    Purge {
        upto: LogId,
        done: Done,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    /// Written with the next commit. Losing the value only means more catching up after a restart.
    Committed(Option<LogId>),
    /// Forces a commit, so that the log ends with a MAC under the current key.
    Code {
        done: Done,
    },
}

/// Bytes of appends that were queued and are not durable.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    shrank: Notify,
}

impl Backlog {
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn take(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shrank.notify_waiters();
    }

    /// Waits until no more than `max` bytes are queued.
    pub(super) async fn below(&self, max: usize) {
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
    pub(super) memory: Arc<Mutex<Memory>>,
    pub(super) durable: Arc<Durable>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) ops: Receiver<Op>,
    pub(super) mac: Arc<DiskMac>,
    /// A new committed log id, to be written with the next commit.
    pub(super) committed: Option<Option<LogId>>,
}

/// The changes of one group commit, and the waiting callers.
#[derive(Default)]
struct Group {
    changes: Vec<Change>,
    bytes: usize,
    appended: AppendNumber,
    answers: Vec<Answer>,
}

enum Answer {
    Flushed(Flushed),
    Done(Done),
}

impl Writer {
    /// Runs until all handles of the log are dropped, then writes the last committed log id.
    pub(super) fn run(mut self) {
        while let Some(group) = self.gather() {
            self.write(group);
        }
        if self.committed.is_some() {
            self.write(Group::default());
        }
    }

    /// Waits for a request, and adds the other queued requests. `None` if no handle is left.
    fn gather(&mut self) -> Option<Group> {
        let mut group = Group::default();
        loop {
            let op = if group.answers.is_empty() {
                self.ops.recv().ok()?
            } else {
                match self.ops.try_recv() {
                    Ok(op) => op,
                    Err(TryRecvError::Empty | TryRecvError::Disconnected) => return Some(group),
                }
            };
            self.take(op, &mut group);
            if group.bytes >= COMMIT_BYTES_MAX {
                return Some(group);
            }
        }
    }

    fn take(&mut self, op: Op, group: &mut Group) {
        let (change, done) = match op {
            Op::Append { entries, bytes, number, flushed } => {
                group.changes.extend(entries.into_iter().map(Change::Append));
                group.bytes += bytes;
                group.appended = number;
                group.answers.push(Answer::Flushed(flushed));
                return;
            }
            Op::Committed(committed) => {
                self.committed = Some(committed);
                return;
            }
            Op::Code { done } => {
                self.committed.get_or_insert(self.journal.durable().committed);
                group.answers.push(Answer::Done(done));
                return;
            }
            Op::Truncate { last, done } => (Change::Truncate(last), done),
            Op::Purge { upto, done } => (Change::Purge(upto), done),
            Op::Vote { vote, done } => (Change::Vote(vote), done),
        };
        group.changes.push(change);
        group.answers.push(Answer::Done(done));
    }

    fn write(&mut self, mut group: Group) {
        group.changes.extend(self.committed.take().map(Change::Committed));
        let result = self.commit(&group.changes);
        let failure = {
            let mut memory = self.memory.lock().unwrap_or_else(PoisonError::into_inner);
            match result {
                Ok(()) => {
                    let head = self.journal.durable();
                    memory.set_vote(head.vote);
                    self.durable.set(head.vote, head.bounds.last);
                    for (index, slot) in self.journal.take_placed() {
                        memory.place(index, slot);
                    }
                    memory.flushed(group.appended);
                    None
                }
                Err(error) => {
                    memory.fail(error.to_string());
                    Some((error.kind(), error.to_string()))
                }
            }
        };
        for answer in group.answers {
            let result = match &failure {
                None => Ok(()),
                Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone())),
            };
            match answer {
                Answer::Flushed(flushed) => flushed.io_completed(result),
                // The caller may have gone away.
                Answer::Done(done) => drop(done.send(result)),
            }
        }
        self.backlog.take(group.bytes);
    }

    /// Turns a panic into a failed commit, so that no caller waits forever.
    fn commit(&mut self, changes: &[Change]) -> io::Result<()> {
        let closed = |_| {
            io::Error::other(
                "the Raft log was closed before its key was known; nothing was written",
            )
        };
        let key = self.mac.wait().map_err(closed)?;
        self.memory.lock().unwrap_or_else(PoisonError::into_inner).sound()?;
        let journal = &mut self.journal;
        let commit = || {
            changes.iter().try_for_each(|change| journal.add(change, key.as_deref()))?;
            journal.commit(key.as_deref())
        };
        let outcome = catch_unwind(AssertUnwindSafe(commit));
        outcome.unwrap_or_else(|panic| Err(io::Error::other(panic_text(&panic))))
    }
}

fn panic_text(panic: &Box<dyn Any + Send>) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the log's writer panicked: {}", text.unwrap_or("no message"))
}
