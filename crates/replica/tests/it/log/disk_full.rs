//! On a full disk, writes wait without an acknowledgement or an error. The log continues when there
//! is space.

use std::pin::pin;
use std::time::Duration;

use crate::log_support::disk::SimDir;
use crate::log_support::{SMALL, all, append, begin_append, entry, id, open_small, vote};
use conclave_replica::log::{DiskSpace, LogStore};
use futures::FutureExt;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

/// Generous: the machine may be busy with other things.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn reach(log: &LogStore, space: DiskSpace) {
    let mut watch = log.disk_space();
    let reached = watch.wait_for(|now| *now == space);
    tokio::time::timeout(TIMEOUT, reached).await.expect("the disk space changes").unwrap();
}

/// Appends entries until the disk is full. Returns the number of acknowledged entries.
async fn fill(log: &mut LogStore) -> u64 {
    for index in 1.. {
        let mut flushed = pin!(begin_append(log, vec![entry(index)]).await.unwrap());
        let mut space = log.disk_space();
        let full = space.wait_for(|space| *space == DiskSpace::Exhausted).map(drop);
        tokio::select! {
            response = &mut flushed => response.unwrap(),
            () = full => return index - 1,
        }
    }
    unreachable!()
}

#[tokio::test]
async fn a_full_disk_only_delays() {
    let disk = SimDir::new(1);
    let mut log = open_small(&disk).unwrap();
    append(&mut log, vec![entry(0)]).await.unwrap();
    log.purge(id(0)).await.unwrap();
    disk.set_free_space(Some(3 * u64::from(SMALL)));
    let acked = fill(&mut log).await;
    assert!(acked >= 6, "what was there was used: {acked}");

    // Entries wait, a vote waits behind them; reading goes on.
    let next = acked + 2;
    let flushed = begin_append(&mut log, vec![entry(next)]).await.unwrap();
    let mut voting = log.clone();
    let saved = tokio::spawn(async move { voting.save_vote(&vote(7)).await });
    tokio::task::yield_now().await;
    assert!(!saved.is_finished());
    assert_eq!(all(&mut log).await, (1..=next).map(entry).collect::<Vec<_>>());
    assert_eq!(log.read_vote().await.unwrap(), None, "no vote that is not durable");
    assert_eq!(*log.disk_space().borrow(), DiskSpace::Exhausted);

    disk.set_free_space(None);
    flushed.await.unwrap();
    saved.await.unwrap().unwrap();
    reach(&log, DiskSpace::Enough).await;
    append(&mut log, vec![entry(next + 1)]).await.unwrap();
    drop(log);
    let mut log = open_small(&disk).unwrap();
    assert_eq!(all(&mut log).await, (1..=next + 1).map(entry).collect::<Vec<_>>());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(7)));
}

// The warning comes while the active segment still has space.
#[tokio::test]
async fn disk_space_is_low_before_it_is_exhausted() {
    let disk = SimDir::new(2);
    disk.set_free_space(Some(2 * u64::from(SMALL)));
    let mut log = open_small(&disk).unwrap();
    // The first segment has space for two batches after the prologue, and the second for three.
    for index in 1..4 {
        append(&mut log, vec![entry(index)]).await.unwrap();
    }
    reach(&log, DiskSpace::Low).await;
    append(&mut log, vec![entry(4)]).await.unwrap();
    // A purge frees the first segment, which is enough space.
    log.purge(id(3)).await.unwrap();
    reach(&log, DiskSpace::Enough).await;
    for index in 5..8 {
        append(&mut log, vec![entry(index)]).await.unwrap();
    }
}

// Closing does not wait for space, and drops the unacknowledged writes.
#[tokio::test]
async fn a_full_log_can_be_closed_and_opened() {
    let disk = SimDir::new(3);
    let mut log = open_small(&disk).unwrap();
    disk.set_free_space(Some(0));
    let acked = fill(&mut log).await;
    let flushed = begin_append(&mut log, vec![entry(acked + 2)]).await.unwrap();
    tokio::task::spawn_blocking(move || drop(log)).await.unwrap();
    assert!(flushed.await.is_err());

    let mut log = open_small(&disk).unwrap();
    assert_eq!(all(&mut log).await, (1..=acked).map(entry).collect::<Vec<_>>());
    disk.set_free_space(None);
    append(&mut log, vec![entry(acked + 1)]).await.unwrap();
}
