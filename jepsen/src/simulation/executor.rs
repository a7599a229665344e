//! A deterministic executor with a virtual clock.
//!
//! The seed picks the next task from the sorted set of ready tasks. So the order in which channels wake their receivers does
//! not matter. Tokio's own scheduler depends on this order, which is random.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use fastrand::Rng;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Either, select};
use parking_lot::Mutex;

/// The virtual time that one poll takes, so that a busy task does not stop the clock.
const POLL_TIME: Duration = Duration::from_micros(5);

/// The machine that runs a task: a Raft id, or [`OUTSIDE`].
pub(super) type Host = u64;
/// The host of the clients and the network. No fault hits this host.
pub(super) const OUTSIDE: Host = 0;

thread_local! {
    static EXECUTOR: RefCell<Executor> = RefCell::default();
}

#[derive(Default)]
struct Executor {
    now: Duration,
    rng: Rng,
    last_id: u64,
    current: Host,
    tasks: BTreeMap<TaskId, (BoxFuture<'static, ()>, Waker)>,
    ready: Shared<BTreeSet<TaskId>>,
    timers: BTreeMap<(Duration, u64), Waker>,
    paused: BTreeSet<Host>,
}

type TaskId = (Host, u64);

/// Runs `main` to its end, and then drops all other tasks.
pub(super) fn run<T: Send + 'static>(
    seed: u64,
    main: impl Future<Output = T> + Send + 'static,
) -> T {
    drop(EXECUTOR.replace(Executor { rng: Rng::with_seed(seed), ..Executor::default() }));
    let mut main = spawn(main);
    loop {
        if let Ok(Some(result)) = main.0.try_recv() {
            drop(EXECUTOR.take());
            return result;
        }
        let Some((id, (mut future, waker))) = EXECUTOR.with_borrow_mut(|it| {
            let id = it.next_ready()?;
            it.tasks.remove_entry(&id)
        }) else {
            continue;
        };
        if future.poll_unpin(&mut Context::from_waker(&waker)).is_pending() {
            EXECUTOR.with_borrow_mut(|it| it.tasks.insert(id, (future, waker)));
        }
    }
}

/// Starts a task on the host of the current task.
pub(super) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Task<T> {
    spawn_on(EXECUTOR.with_borrow(|it| it.current), task)
}

/// Starts a task. The result is an error if the host is killed first.
pub(super) fn spawn_on<T: Send + 'static>(
    host: Host,
    task: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let (sender, receiver) = oneshot::channel();
    let future = task.map(|result| drop(sender.send(result))).boxed();
    let id = (host, next_id());
    EXECUTOR.with_borrow_mut(|it| {
        let waker = Waker::from(Arc::new(TaskWaker { id, ready: it.ready.clone() }));
        waker.wake_by_ref();
        it.tasks.insert(id, (future, waker));
    });
    Task(receiver)
}

/// The result of a task. The task runs on if this handle is dropped.
pub(super) struct Task<T>(oneshot::Receiver<T>);

impl<T> Future for Task<T> {
    type Output = Result<T, oneshot::Canceled>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(cx)
    }
}

/// Drops all tasks of another host.
pub(super) fn kill(host: Host) {
    let tasks: Vec<_> =
        EXECUTOR.with_borrow_mut(|it| it.tasks.extract_if(.., |id, _| id.0 == host).collect());
    // Destructors may use the executor.
    drop(tasks);
}

/// Suspends the tasks of these hosts, and resumes all other tasks.
pub(super) fn pause_only(hosts: &[Host]) {
    EXECUTOR.with_borrow_mut(|it| it.paused = hosts.iter().copied().collect());
}

/// A generator that derives from the seed.
pub(super) fn rng() -> Rng {
    EXECUTOR.with_borrow_mut(|it| it.rng.fork())
}

/// The virtual time since the start.
pub(super) fn now() -> Duration {
    EXECUTOR.with_borrow(|it| it.now)
}

pub(super) async fn sleep_ms(ms: u64) {
    sleep_until(now() + Duration::from_millis(ms)).await;
}

pub(super) async fn sleep_until(deadline: Duration) {
    let timer = (deadline, next_id());
    poll_fn(|cx| {
        if now() >= deadline {
            return Poll::Ready(());
        }
        EXECUTOR.with_borrow_mut(|it| it.timers.insert(timer, cx.waker().clone()));
        Poll::Pending
    })
    .await;
}

pub(super) async fn timeout<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), pin!(sleep_until(now() + limit))).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

/// State of several tasks. Access takes a closure, so no lock is held across an await.
#[derive(Default)]
pub(super) struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    pub(super) fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        access(&mut self.0.lock())
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl Executor {
    /// Picks a ready task. Without a ready task, moves the clock to the next timer.
    fn next_ready(&mut self) -> Option<TaskId> {
        self.now += POLL_TIME;
        while let Some(timer) = self.timers.first_entry().filter(|it| it.key().0 <= self.now) {
            timer.remove().wake();
        }
        self.ready.with(|ready| {
            let mut runnable = ready.iter().filter(|(host, _)| !self.paused.contains(host));
            let count = runnable.clone().count();
            if count == 0 {
                self.now = self.timers.keys().next().expect("each wait has a timeout").0;
                return None;
            }
            let id = *runnable.nth(self.rng.usize(..count))?;
            self.current = id.0;
            ready.take(&id)
        })
    }
}

fn next_id() -> u64 {
    EXECUTOR.with_borrow_mut(|it| {
        it.last_id += 1;
        it.last_id
    })
}

struct TaskWaker {
    id: TaskId,
    ready: Shared<BTreeSet<TaskId>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.with(|ready| ready.insert(self.id));
    }
}
