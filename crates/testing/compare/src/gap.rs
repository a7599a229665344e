//! Measures the write outage after the leader is killed.
//!
//! Clients write in a closed loop and move to the next node after a failure. The outage ends with
//! the first successful write that began after the kill, because earlier writes may already have
//! been committed.

use std::time::{Duration, Instant};

use conclave_load::LoadClient;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::Worker;
use crate::target::BoxError;

/// The duration of the load before the kill.
const LOAD_BEFORE_KILL: Duration = Duration::from_secs(3);
/// The measurement fails after an outage of this length.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The delay between a failure and the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(10);

pub(crate) async fn run(workers: Vec<Worker>, kill: i32) -> Result<Value, BoxError> {
    let pid = Pid::from_raw(kill).ok_or("--kill needs a positive process id")?;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    for worker in workers {
        tasks.spawn(write_forever(worker, sender.clone()));
    }
    let before = Instant::now() + LOAD_BEFORE_KILL;
    let mut successes = 0_u64;
    while let Ok(Some(_)) = tokio::time::timeout_at(before.into(), receiver.recv()).await {
        successes += 1;
    }
    if successes == 0 {
        return Err("no write succeeded before the kill".into());
    }
    let killed = Instant::now();
    kill_process(pid, Signal::KILL)?;
    let deadline = killed + OUTAGE_MAX;
    loop {
        let success = tokio::time::timeout_at(deadline.into(), receiver.recv()).await;
        let (sent, done): (Instant, Instant) =
            success.ok().flatten().ok_or("no write succeeded within a minute of the kill")?;
        if sent > killed {
            let gap = done.duration_since(killed).as_millis();
            return Ok(json!({ "gap_ms": u64::try_from(gap)?, "successes_before": successes }));
        }
    }
}

async fn write_forever(mut worker: Worker, sender: mpsc::UnboundedSender<(Instant, Instant)>) {
    loop {
        let sent = Instant::now();
        match worker.call().await {
            Ok(()) if sender.send((sent, Instant::now())).is_err() => return,
            Ok(()) => {}
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
