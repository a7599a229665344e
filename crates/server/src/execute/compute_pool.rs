//! Thread pools for slow computations: generating key pairs and using RSA keys. The work runs
//! outside the locks of a decision, with bounded concurrency, so other requests do not wait.

use std::sync::LazyLock;
use std::thread::available_parallelism;

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::archive::ARCHIVE_TARGET;
use conclave_crypto::SystemEntropy;
use conclave_kms::{Computation, Request};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tracing::warn;

use crate::account_table::QuotaHolder;
use crate::execute::principal_queues::PrincipalQueues;

/// The threads and the queue for a kind of computation.
struct ComputePool {
    /// Limits the running computations.
    permits: Semaphore,
    /// Keeps the backlog of a principal out of the queue for `permits`.
    queues: PrincipalQueues,
    /// A reusable thread for each permit. A new thread for each RSA computation cost a quarter of
    /// the signing throughput.
    threads: Option<Runtime>,
}

/// Generating a key pair may take seconds. A principal or an account gets one of two threads, so
/// the other thread stays free for others. The priority is low but not the lowest: on a busy
/// machine, the lowest priority gets 1 % of a processor, and requests time out.
static KEY_GENERATION: LazyLock<ComputePool> = LazyLock::new(|| {
    let queues = PrincipalQueues::new("RSA keys to generate", 1, 16).with_scarce_turns();
    ComputePool::new("key-maker", 2, queues, 10)
});
/// Using a key takes milliseconds, so the pool has a thread for each processor. The priority is
/// normal: at a lower priority, results on a busy machine reach the Raft log unbatched, which slows
/// down all other requests.
static KEY_USE: LazyLock<ComputePool> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, usize::from);
    let queues = PrincipalQueues::new("RSA operations", processors, 256);
    ComputePool::new("key-user", processors, queues, 0)
});

/// One thread writes the audit archive, and one rereads it. Requests come first, but the archive
/// must keep moving on a busy machine, or the disks fill.
static ARCHIVING: LazyLock<ComputePool> = LazyLock::new(|| {
    ComputePool::new("archiver", 2, PrincipalQueues::new("files of the audit archive", 2, 16), 5)
});
/// The searches of further accounts have their own thread, so that they cannot hold the archive up.
static ARCHIVE_SEARCH: LazyLock<ComputePool> = LazyLock::new(|| {
    let queues = PrincipalQueues::new("archived files to search", 1, 4_096);
    ComputePool::new("archive-search", 1, queues, 10)
});

/// For whom the node computes on files of the audit archive.
#[derive(Clone, Copy)]
pub(crate) enum ArchiveUser {
    /// The leader's writes and trims.
    Archivist,
    /// The search of a further account.
    Account,
}

/// Compresses or verifies a file of the audit archive.
pub(crate) async fn archive_in_pool<T: Send + 'static>(
    user: ArchiveUser,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RequestError> {
    let pool = match user {
        ArchiveUser::Archivist => &ARCHIVING,
        ArchiveUser::Account => &ARCHIVE_SEARCH,
    };
    pool.run(QuotaHolder::alone(ARCHIVE_TARGET), work).await
}

/// Runs the slow preparation of a request, such as generating a key pair.
pub(crate) async fn prepare_in_pool(
    holder: QuotaHolder<'_>,
    request: Request,
) -> Result<Request, RequestError> {
    let prepare = move || {
        request.prepare(&mut SystemEntropy);
        request
    };
    KEY_GENERATION.run(holder, prepare).await
}

/// Runs a computation on behalf of a decision.
pub(crate) async fn compute_in_pool(
    holder: QuotaHolder<'_>,
    computation: Computation,
) -> Result<(), RequestError> {
    KEY_USE.run(holder, move || computation.run()).await
}

/// The number of running and waiting computations for requests.
pub(crate) fn computations_len() -> usize {
    KEY_GENERATION.queues.total_len() + KEY_USE.queues.total_len()
}

impl ComputePool {
    /// `nice` is the priority of the threads: 0 is normal, 19 is the lowest.
    fn new(name: &'static str, at_once: usize, queues: PrincipalQueues, nice: i32) -> Self {
        let lower = move || {
            // Affects only the calling thread.
            if let Err(error) = rustix::process::nice(nice) {
                warn!(%error, "cannot lower the priority of the {name} threads");
            }
        };
        let threads = Builder::new_current_thread()
            .max_blocking_threads(at_once)
            .thread_name(name)
            .on_thread_start(lower)
            .build();
        let threads = threads.inspect_err(|error| warn!(%error, "no threads for {name}")).ok();
        Self { permits: Semaphore::new(at_once), queues, threads }
    }

    async fn run<T: Send + 'static>(
        &'static self,
        holder: QuotaHolder<'_>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let closed = |_| unavailable("this node is stopping; retry on another node");
        let turn = self.queues.take_turn(holder).await?;
        let permit = self.permits.acquire().await.map_err(closed)?;
        let work = move || {
            // Hold the turn and the permit until the work ends, even if the caller has given up.
            let _held = (turn, permit);
            work()
        };
        let threads =
            self.threads.as_ref().ok_or_else(|| unavailable("no thread to compute on; retry"))?;
        let done = threads.spawn_blocking(work).await;
        done.map_err(|_| unavailable("computing failed; the node's log has the reason"))
    }
}
