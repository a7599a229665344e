//! What takes the processor for long, away from whoever else waits: making key pairs and using those
//! of RSA. On threads of their own, outside the locks of a decision, and never more at once than the
//! machine can use.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread::available_parallelism;

use conclave_crypto::SystemEntropy;
use conclave_kms::{Computation, Request};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tracing::warn;

use crate::error::{RequestError, unavailable};

/// One principal may use a quarter of the queue.
const PRINCIPAL_SHARE_DIVISOR: usize = 4;

/// One kind of such work.
struct ComputePool {
    /// What is done at once.
    permits: Semaphore,
    /// That and what waits for it, by principal.
    queue: Mutex<BTreeMap<String, usize>>,
    queue_max: usize,
    /// As many as there are places, kept for a while: a thread for each computation of RSA cost a quarter of
    /// the signatures.
    threads: Option<Runtime>,
}

/// Each may take seconds. A second at once would only take the processor from those who use keys. Not the
/// lowest priority: where the processors are busy that would be a hundredth of one, and no key in time.
static KEY_GENERATION: LazyLock<ComputePool> =
    LazyLock::new(|| ComputePool::new("key-maker", 1, 64, 10));
/// Milliseconds, so as many as there are processors. At everyone's priority: below it, on a busy machine,
/// they trickle into the log one by one, and what each costs the quorum alone slows all others too.
static KEY_USE: LazyLock<ComputePool> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, usize::from);
    ComputePool::new("key-user", processors, 1024, 0)
});

/// The request, with what takes long to make already made.
pub(crate) async fn prepare_in_pool(
    principal: &str,
    request: Request,
) -> Result<Request, RequestError> {
    let prepare = move || {
        request.prepare(&mut SystemEntropy);
        request
    };
    KEY_GENERATION.run(principal, prepare).await
}

/// What a decision waits for.
pub(crate) async fn compute_in_pool(
    principal: &str,
    computation: Computation,
) -> Result<(), RequestError> {
    KEY_USE.run(principal, move || computation.run()).await
}

impl ComputePool {
    /// `nice` is the priority of its threads: 0 is everyone's, 19 the lowest.
    fn new(name: &'static str, at_once: usize, waiting: usize, nice: i32) -> Self {
        let lower = move || {
            // Of this thread alone.
            if let Err(error) = rustix::process::nice(nice) {
                warn!(%error, "{name} works at the priority of everything else");
            }
        };
        let threads = Builder::new_current_thread()
            .max_blocking_threads(at_once)
            .thread_name(name)
            .on_thread_start(lower)
            .build();
        let threads = threads.inspect_err(|error| warn!(%error, "no threads for {name}")).ok();
        Self {
            permits: Semaphore::new(at_once),
            queue: Mutex::default(),
            queue_max: at_once + waiting,
            threads,
        }
    }

    async fn run<T: Send + 'static>(
        &'static self,
        principal: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let closed = |_| unavailable("this node is stopping; retry on another");
        let queued = self.enqueue(principal)?;
        let permit = self.permits.acquire().await.map_err(closed)?;
        let work = move || {
            // Held until the work has ended, whether somebody still waits for it or not.
            let _held = (queued, permit);
            work()
        };
        let threads =
            self.threads.as_ref().ok_or_else(|| unavailable("no thread to compute on; retry"))?;
        let done = threads.spawn_blocking(work).await;
        done.map_err(|_| unavailable("computing failed; the node's log has the reason"))
    }

    /// A place in the queue. No principal gets all places.
    fn enqueue(&'static self, principal: &str) -> Result<QueueSlot, RequestError> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let own = queue.get(principal).copied().unwrap_or_default();
        if queue.values().sum::<usize>() >= self.queue_max
            || own >= self.queue_max.div_ceil(PRINCIPAL_SHARE_DIVISOR)
        {
            return Err(unavailable("too much is waiting to be computed at this node; retry"));
        }
        queue.insert(principal.to_owned(), own + 1);
        Ok(QueueSlot(self, principal.to_owned()))
    }
}

/// One computation of a principal that waits or is done.
struct QueueSlot(&'static ComputePool, String);

impl Drop for QueueSlot {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = queue.get_mut(&self.1) {
            *own -= 1;
            if *own == 0 {
                queue.remove(&self.1);
            }
        }
    }
}
