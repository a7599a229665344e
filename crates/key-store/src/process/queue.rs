//! The requests that wait for a worker, and the replies that wait for the channel.

use std::collections::VecDeque;
use std::io::Write;
use std::os::unix::net::UnixStream;

use parking_lot::{Condvar, Mutex, MutexGuard};
use zeroize::Zeroize;

use crate::frame::{Reply, Request, encode_reply};

/// The node limits its unanswered requests, and so both queues.
pub(super) struct Queues {
    requests: Mutex<Requests>,
    has_request: Condvar,
    replies: Mutex<Replies>,
    channel: UnixStream,
}

#[derive(Default)]
struct Requests {
    waiting: VecDeque<(u64, Request)>,
    /// Whether a worker has been woken, and has not run yet. Each worker wakes the next one if work
    /// is left, so a fast token needs few threads, and a slow token gets all.
    is_waking: bool,
    is_closed: bool,
}

#[derive(Default)]
struct Replies {
    bytes: Vec<u8>,
    is_writing: bool,
}

impl Queues {
    pub(super) fn new(channel: UnixStream) -> Self {
        Self {
            requests: Mutex::default(),
            has_request: Condvar::new(),
            replies: Mutex::default(),
            channel,
        }
    }

    pub(super) fn add_requests(&self, batch: &mut Vec<(u64, Request)>) {
        let mut requests = self.requests.lock();
        requests.waiting.extend(batch.drain(..));
        self.wake_worker(&mut requests);
    }

    /// Waits for a request. `None` after [`Self::close`].
    pub(super) fn next_request(&self) -> Option<(u64, Request)> {
        let mut requests = self.requests.lock();
        while !requests.is_closed {
            if let Some(request) = requests.waiting.pop_front() {
                self.wake_worker(&mut requests);
                return Some(request);
            }
            self.has_request.wait(&mut requests);
            requests.is_waking = false;
        }
        None
    }

    pub(super) fn close(&self) {
        self.requests.lock().is_closed = true;
        self.has_request.notify_all();
    }

    /// Writes the reply, or leaves it to the worker that is writing already.
    pub(super) fn send_reply(&self, id: u64, reply: &Reply) {
        let mut replies = self.replies.lock();
        encode_reply(&mut replies.bytes, id, reply);
        if std::mem::replace(&mut replies.is_writing, true) {
            return;
        }
        while !replies.bytes.is_empty() {
            let mut bytes = std::mem::take(&mut replies.bytes);
            MutexGuard::unlocked(&mut replies, || {
                // The main thread notices a closed channel.
                let _ = (&self.channel).write_all(&bytes);
                bytes.as_mut_slice().zeroize();
            });
        }
        replies.is_writing = false;
    }

    fn wake_worker(&self, requests: &mut Requests) {
        if !requests.waiting.is_empty() && !requests.is_waking {
            requests.is_waking = self.has_request.notify_one();
        }
    }
}
