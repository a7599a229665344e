//! A background load: workers that repeat requests until the test stops them.
//!
//! The workers have their own runtime, so a test may be synchronous or not, and may block. A
//! worker reports a failure by a panic, which ends all workers and fails the test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::runtime::{EnterGuard, Handle, Runtime};
use tokio::task::{AbortHandle, JoinError};

use super::{LONG, wait_for};

/// Running workers, each of which ends with a `T`. Dropping the value cancels them.
pub struct Workers<T> {
    progress: Arc<Progress>,
    runtime: Handle,
    tasks: Vec<AbortHandle>,
    /// Owns the runtime. It ends with the last worker, or with the first that fails.
    thread: Option<JoinHandle<Result<Vec<T>, JoinError>>>,
}

/// A worker's view of the load.
pub struct Worker {
    /// Counts from 0.
    pub number: usize,
    progress: Arc<Progress>,
}

/// What the workers have done.
pub struct Finished<T> {
    /// The sum of all calls of [`Worker::count`].
    pub done: u64,
    /// The results, in the order of the workers.
    pub results: Vec<T>,
}

#[derive(Default)]
struct Progress {
    is_stopped: AtomicBool,
    done: AtomicU64,
}

impl<T: Send + 'static> Workers<T> {
    /// Starts `count` workers. `work` is called inside their runtime, so it may create clients.
    pub fn start<F>(count: usize, mut work: impl FnMut(Worker) -> F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let runtime = Runtime::new().unwrap();
        let handle = runtime.handle().clone();
        let progress = Arc::<Progress>::default();
        let entered = handle.enter();
        let running: Vec<_> = (0..count)
            .map(|number| handle.spawn(work(Worker { number, progress: Arc::clone(&progress) })))
            .collect();
        drop(entered);
        let tasks = running.iter().map(tokio::task::JoinHandle::abort_handle).collect();
        let thread = std::thread::spawn(move || runtime.block_on(try_join_all(running)));
        Self { progress, runtime: handle, tasks, thread: Some(thread) }
    }

    /// Enters the runtime of the workers, to create further clients for them.
    pub fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Panics if a worker has ended.
    pub fn assert_running(&self) {
        assert!(!self.tasks.iter().any(AbortHandle::is_finished), "a client has failed");
    }

    /// The work counted so far. Panics if a worker has ended.
    pub fn done(&self) -> u64 {
        self.assert_running();
        self.progress.done.load(Ordering::Relaxed)
    }

    /// Waits until the workers have counted `more`, and returns the waiting time.
    pub fn wait_for_more(&self, more: u64) -> Duration {
        let began = Instant::now();
        let goal = self.done() + more;
        wait_for("the load to make progress", LONG, || (self.done() >= goal).then_some(()));
        began.elapsed()
    }

    /// Lets each worker finish its current step. Panics if a worker has failed.
    pub fn stop(mut self) -> Finished<T> {
        self.progress.is_stopped.store(true, Ordering::Relaxed);
        let thread = self.thread.take().unwrap();
        let results = thread.join().unwrap().expect("a client has failed");
        Finished { done: self.progress.done.load(Ordering::Relaxed), results }
    }
}

impl<T> Drop for Workers<T> {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        let has_failed = self.tasks.iter().any(AbortHandle::is_finished);
        self.tasks.iter().for_each(AbortHandle::abort);
        drop(thread.join());
        assert!(!has_failed || std::thread::panicking(), "a client has failed");
    }
}

impl Worker {
    /// Whether the worker must return. It must not return earlier.
    pub fn is_stopped(&self) -> bool {
        self.progress.is_stopped.load(Ordering::Relaxed)
    }

    /// Counts finished work, in a unit that the test chooses.
    pub fn count(&self, done: u64) {
        self.progress.done.fetch_add(done, Ordering::Relaxed);
    }
}
