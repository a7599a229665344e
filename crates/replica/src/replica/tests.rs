//! A failed background task stops the replica, and the reason names the task.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::tasks::{run_blocking, spawn_job, spawn_loop};
use crate::{PeerDialer, Replica, ReplicaConfig};

/// Turns a hang into a test failure.
const LONG: Duration = Duration::from_secs(60);

struct NoPeers;

impl PeerDialer for NoPeers {
    fn dial(&self, name: &str, _: &str) -> Channel {
        unreachable!("a replica without members calls {name}")
    }
}

async fn start() -> (Replica, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let config = ReplicaConfig::new(dir.path(), "test", [7; 16], 1, "node");
    (Replica::start(config, Arc::new(NoPeers)).await.unwrap(), dir)
}

/// Waits for the stop, and for the shutdown with which the server ends the process.
async fn stop_reason(replica: &Replica) -> String {
    let reason = timeout(LONG, replica.stopped()).await.expect("the replica stops");
    timeout(LONG, replica.shutdown()).await.expect("all tasks end");
    reason
}

#[tokio::test]
async fn a_panic_on_the_thread_of_a_task_stops_the_replica() {
    let (replica, _dir) = start().await;
    spawn_loop(&replica.core, "the sweeper", async {
        run_blocking::<()>(|| panic!("no broom")).await;
    });
    let reason = stop_reason(&replica).await;
    assert!(reason.starts_with("the sweeper panicked: no broom. Restart"), "{reason}");
}

#[tokio::test]
async fn a_job_may_end_but_a_loop_may_not() {
    let (replica, _dir) = start().await;
    spawn_job(&replica.core, "the job", async {}).await.unwrap();
    spawn_loop(&replica.core, "the loop", async {});
    let reason = stop_reason(&replica).await;
    assert!(reason.starts_with("the loop ended unexpectedly"), "{reason}");
}

#[tokio::test]
async fn a_panic_in_openraft_ends_all_tasks() {
    let (replica, _dir) = start().await;
    let _ = replica.core.raft.external_request(|_| panic!("in the core")).await;
    let reason = stop_reason(&replica).await;
    assert!(reason.starts_with("openraft's core task panicked"), "{reason}");

    // The last contact with a majority no longer ages.
    let now = std::time::Instant::now();
    replica.core.quorum.update(Some(now), now);
    replica.core.readiness.set(crate::Readiness::Ready);
    assert!(replica.core.readiness.is_ready() && !replica.has_quorum());
}

#[tokio::test]
async fn a_shutdown_blames_no_task() {
    let (replica, _dir) = start().await;
    replica.shutdown().await;
    assert_eq!(replica.stopped().await, "raft stopped");
}
