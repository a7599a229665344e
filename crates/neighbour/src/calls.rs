//! Blocking calls to a neighbour.
//!
//! tokio's blocking pool does not fit: a neighbour that hangs would collect all its threads, which
//! the Raft log needs too, and the runtime would wait for them when the process stops.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// The deadline for a call that reads or writes a few small files. A busy network file system can
/// take seconds.
pub const DEADLINE: Duration = Duration::from_secs(10);

/// The neighbours that have a handle or a running call, by name.
static NEIGHBOURS: Mutex<BTreeMap<String, Weak<Shared>>> = Mutex::new(BTreeMap::new());

/// The threads for the blocking calls to one neighbour. All handles with the same name share them,
/// so a caller may make a new handle for each call.
#[derive(Clone, Debug)]
pub struct Neighbour(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: String,
    threads_max: usize,
    threads: Arc<Semaphore>,
    running: Mutex<Vec<RunningCall>>,
}

#[derive(Debug)]
struct RunningCall {
    thread: ThreadId,
    began: Instant,
    deadline: Duration,
}

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum NeighbourError {
    #[error("{name} has not answered for {} s", waited.as_secs())]
    Hanging { name: String, waited: Duration },
    #[error("cannot start a thread for {name}: {source}")]
    NoThread { name: String, source: io::Error },
}

impl From<NeighbourError> for io::Error {
    fn from(error: NeighbourError) -> Self {
        let kind = match &error {
            NeighbourError::Hanging { .. } => io::ErrorKind::TimedOut,
            NeighbourError::NoThread { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

impl Neighbour {
    /// A neighbour with one thread, so that a call never overtakes an earlier one that hangs.
    /// Operators see `name` in findings and errors, as in "the backup directory /mnt/backups".
    pub fn new(name: impl Into<String>) -> Self {
        Self::with_threads(name, 1)
    }

    /// Like [`Self::new`], for a name such as "the audit directory" and its path.
    pub fn at(name: &str, path: &Path) -> Self {
        Self::new(format!("{name} {}", path.display()))
    }

    /// A neighbour with up to `threads_max` calls at once. The first handle of a name sets the limit.
    pub fn with_threads(name: impl Into<String>, threads_max: usize) -> Self {
        assert!(threads_max > 0);
        let name = name.into();
        let mut neighbours = NEIGHBOURS.lock();
        if let Some(shared) = neighbours.get(&name).and_then(Weak::upgrade) {
            return Self(shared);
        }
        neighbours.retain(|_, shared| shared.strong_count() > 0);
        let threads = Arc::new(Semaphore::new(threads_max));
        let running = Mutex::default();
        let shared = Arc::new(Shared { name: name.clone(), threads_max, threads, running });
        neighbours.insert(name, Arc::downgrade(&shared));
        Self(shared)
    }

    /// Like [`Self::call_within`], with the usual [`DEADLINE`].
    pub async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NeighbourError> {
        self.call_within(DEADLINE, work).await
    }

    /// Runs `work` on a thread of this neighbour. Closing a file can block too, so `work` should
    /// neither capture nor return an open one.
    ///
    /// # Errors
    /// After `deadline`, or at once if all threads hang already. Work that has begun cannot be
    /// cancelled, so it may still take effect later.
    pub async fn call_within<T: Send + 'static>(
        &self,
        deadline: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NeighbourError> {
        let hanging = |waited| NeighbourError::Hanging { name: self.0.name.clone(), waited };
        let overdue = self.0.overdue();
        if overdue.len() >= self.0.threads_max {
            return Err(hanging(overdue[0]));
        }
        let (send, result) = oneshot::channel();
        let job = Box::new(move || drop(send.send(catch_unwind(AssertUnwindSafe(work)))));
        let finished = async {
            self.start(deadline, job).await?;
            let outcome = result.await.expect("a started job always sends its outcome");
            Ok(outcome.unwrap_or_else(|panic| resume_unwind(panic)))
        };
        tokio::time::timeout(deadline, finished).await.unwrap_or_else(|_| Err(hanging(deadline)))
    }

    async fn start(
        &self,
        deadline: Duration,
        job: Box<dyn FnOnce() + Send>,
    ) -> Result<(), NeighbourError> {
        let shared = Arc::clone(&self.0);
        let permit = Arc::clone(&shared.threads).acquire_owned().await;
        let permit = permit.expect("nothing closes the semaphore");
        let began = Instant::now();
        let run = move || {
            let thread = thread::current().id();
            shared.running.lock().push(RunningCall { thread, began, deadline });
            job();
            shared.running.lock().retain(|call| call.thread != thread);
            drop(permit);
        };
        match thread::Builder::new().name("neighbour".to_owned()).spawn(run) {
            Ok(_) => Ok(()),
            Err(source) => Err(NeighbourError::NoThread { name: self.0.name.clone(), source }),
        }
    }
}

impl Shared {
    /// The ages of the calls that have passed their deadlines, the oldest first.
    fn overdue(&self) -> Vec<Duration> {
        let running = self.running.lock();
        let late = running.iter().filter(|call| call.began.elapsed() >= call.deadline);
        late.map(|call| call.began.elapsed()).collect()
    }
}

/// The neighbours of this process that have a call beyond its deadline, with the age of that call.
pub fn hanging() -> BTreeMap<String, Duration> {
    let neighbours = NEIGHBOURS.lock();
    let living = neighbours.values().filter_map(Weak::upgrade);
    living.filter_map(|shared| Some((shared.name.clone(), *shared.overdue().first()?))).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const SHORT: Duration = Duration::from_millis(10);

    async fn until(condition: impl Fn() -> bool) {
        let began = Instant::now();
        while !condition() {
            assert!(began.elapsed() < Duration::from_secs(60));
            tokio::time::sleep(SHORT).await;
        }
    }

    #[tokio::test]
    async fn a_hanging_neighbour_holds_only_its_own_threads_and_is_named_until_it_answers() {
        static BEGUN: AtomicUsize = AtomicUsize::new(0);
        static MOUNT: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let held = MOUNT.lock().await;
        for _ in 0..20 {
            let read = || {
                BEGUN.fetch_add(1, Ordering::Relaxed);
                drop(MOUNT.blocking_lock());
            };
            let result = Neighbour::with_threads("the mount", 2).call_within(SHORT, read).await;
            assert!(matches!(result, Err(NeighbourError::Hanging { .. })));
        }
        until(|| hanging().contains_key("the mount") && BEGUN.load(Ordering::Relaxed) >= 2).await;
        assert_eq!(Neighbour::new("another mount").call(|| 7).await.unwrap(), 7);

        drop(held);
        until(|| !hanging().contains_key("the mount")).await;
        assert_eq!(Neighbour::new("the mount").call(|| 8).await.unwrap(), 8);
        assert_eq!(BEGUN.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller_and_frees_the_thread() {
        let neighbour = Neighbour::new("a parser");
        let clone = neighbour.clone();
        let call = tokio::spawn(async move { clone.call::<()>(|| panic!("a bug")).await });
        assert!(call.await.unwrap_err().is_panic());
        assert_eq!(neighbour.call(|| 1).await.unwrap(), 1);
    }
}
