//! Starts the background tasks of a replica.
//!
//! Safety depends on each task. For example, a node without its state check would serve an altered
//! state. So no task is restarted: a panic or an early end stops the replica, with a reason that
//! names the task.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use crate::core::{Core, stop_replica};
use crate::panics::describe_panic;

/// A loop may see the end of Raft a moment before openraft publishes the end.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// Starts a task that must run until Raft stops.
pub(crate) fn spawn_loop(
    core: &Arc<Core>,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let watched = core.clone();
    spawn_job(core, name, async move {
        task.await;
        let is_expected = watched.is_shutting_down.load(Ordering::Relaxed)
            || watched.is_stopped()
            || timeout(STOP_GRACE, watched.until_stopped()).await.is_ok();
        if !is_expected {
            stop_for_bug(&watched, &format!("{name} ended unexpectedly"));
        }
    })
}

/// Starts a task that ends when its work is done.
pub(crate) fn spawn_job(
    core: &Arc<Core>,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let core = core.clone();
    tokio::spawn(AssertUnwindSafe(task).catch_unwind().map(move |ended| {
        if let Err(panic) = ended {
            stop_for_bug(&core, &describe_panic(name, panic));
        }
    }))
}

/// Runs `work` on a blocking thread, and passes a panic on to the calling task. `None` if the
/// runtime is shutting down.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    match spawn_blocking(work).await {
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        done => done.ok(),
    }
}

pub(crate) fn stop_for_bug(core: &Arc<Core>, event: &str) {
    stop_replica(core, format!("{event}. Restart this node, and report the bug with its log"));
}
