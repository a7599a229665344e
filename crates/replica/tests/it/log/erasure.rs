//! A fresh segment and a purge together take all older entries off the disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_replica::log::{FreshSegment, LogStore};
use conclave_replica::types::{Command, Entry, Payload};
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use tokio::time::{sleep, timeout};

use crate::common::TIMEOUT;
use crate::common::disk::{has_marker, marker};
use crate::log_support::disk::SimDir;
use crate::log_support::{OWNER, all, append, entry, id, open_small, vote};

/// No test fills a segment of this size.
const LARGE: u32 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

fn open_large(disk: &SimDir) -> LogStore {
    LogStore::open_on(Arc::new(disk.clone()), OWNER, LARGE).unwrap()
}

/// An entry whose command has the level 1, and the marker in an unknown field.
fn secret(index: u64) -> Entry {
    let marker = marker(0);
    let command = [vec![0x08, 1, 0x7a, marker.len() as u8], marker].concat();
    let command = Some(Command::from_bytes(command.into()));
    Entry { log_id: id(index), payload: Payload { command, membership: None } }
}

fn has_secret(files: &BTreeMap<String, Vec<u8>>) -> bool {
    files.values().any(|file| has_marker(file, 0))
}

async fn begin_segment(log: &LogStore) -> io::Result<FreshSegment> {
    loop {
        if let Some(fresh) = log.begin_segment().await? {
            return Ok(fresh);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn remove_before(log: &mut LogStore, fresh: FreshSegment) -> io::Result<()> {
    log.purge(id(fresh.last_index)).await?;
    let removal = async {
        while !log.begins_with(fresh)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok::<(), io::Error>(())
    };
    timeout(TIMEOUT, removal).await.expect("the old segments are removed")
}

async fn sweep(log: &mut LogStore) -> io::Result<()> {
    let fresh = begin_segment(log).await?;
    remove_before(log, fresh).await
}

#[tokio::test]
async fn the_old_entries_leave_the_disk_and_the_vote_and_the_later_entries_stay() {
    let disk = SimDir::new(1);
    let mut log = open_large(&disk);
    log.save_vote(&vote(7)).await.unwrap();
    append(&mut log, vec![secret(1), secret(2)]).await.unwrap();
    let fresh = begin_segment(&log).await.unwrap();
    assert_eq!(fresh.last_index, 2);
    log.purge(id(1)).await.unwrap();
    append(&mut log, vec![entry(3)]).await.unwrap();
    assert!(!log.begins_with(fresh).unwrap() && has_secret(&disk.files()));

    remove_before(&mut log, fresh).await.unwrap();
    assert!(!has_secret(&disk.files()));
    drop(log);
    let mut log = open_large(&disk);
    assert_eq!(all(&mut log).await, [entry(3)]);
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(7)));
}

#[tokio::test]
async fn purged_entries_stay_in_the_active_segment_until_a_sweep() {
    let disk = SimDir::new(2);
    let mut log = open_large(&disk);
    append(&mut log, vec![secret(1)]).await.unwrap();
    log.purge(id(1)).await.unwrap();
    log.save_vote(&vote(1)).await.unwrap();
    assert!(has_secret(&disk.files()));
    sweep(&mut log).await.unwrap();
    assert!(!has_secret(&disk.files()));
}

/// No purge reaches the indexes of the truncated entries.
#[tokio::test]
async fn a_truncated_tail_keeps_no_segment() {
    for restarts in [false, true] {
        let disk = SimDir::new(3);
        let mut log = open_large(&disk);
        append(&mut log, vec![entry(1), secret(2), secret(3)]).await.unwrap();
        log.truncate_after(Some(id(1))).await.unwrap();
        if restarts {
            drop(log);
            log = open_large(&disk);
        }
        assert!(has_secret(&disk.files()));
        sweep(&mut log).await.unwrap();
        assert!(!has_secret(&disk.files()));
    }
}

#[tokio::test]
async fn on_a_full_disk_no_segment_begins_and_the_log_goes_on() {
    let disk = SimDir::new(4);
    disk.set_free_space(Some(u64::from(LARGE)));
    let mut log = open_large(&disk);
    append(&mut log, vec![secret(1)]).await.unwrap();
    let attempt = timeout(TIMEOUT, log.begin_segment()).await.expect("the writer does not wait");
    assert!(attempt.unwrap().is_none());
    append(&mut log, vec![secret(2)]).await.unwrap();

    disk.set_free_space(None);
    sweep(&mut log).await.unwrap();
    assert!(!has_secret(&disk.files()));
}

#[tokio::test]
async fn a_power_loss_at_any_step_loses_nothing_and_undoes_no_finished_sweep() {
    const LAST: u64 = 5;
    let mut outcomes = Vec::new();
    for (steps, seed) in (1..60_u64).chain([u64::MAX]).flat_map(|it| [(it, 0), (it, 1)]) {
        let disk = SimDir::new(steps.rotate_left(1) ^ seed);
        let mut log = open_small(&disk).unwrap();
        log.save_vote(&vote(7)).await.unwrap();
        for index in 1..=LAST {
            append(&mut log, vec![secret(index)]).await.unwrap();
        }
        disk.lose_power_after(steps);
        let is_finished = sweep(&mut log).await.is_ok();
        disk.lose_power_after(0);
        drop(log);
        let files = disk.after_power_loss();
        assert!(!is_finished || !has_secret(&files), "after {steps} steps");
        outcomes.push(is_finished);

        let disk = SimDir::with(seed, &files);
        let mut log = open_small(&disk).unwrap_or_else(|error| panic!("{steps} steps: {error}"));
        let state = log.log_state().unwrap();
        let purged = state.last_purged_log_id.map_or(0, |purged| purged.index);
        assert_eq!(state.last_log_id, Some(id(LAST)), "after {steps} steps");
        assert_eq!(all(&mut log).await, Vec::from_iter((purged + 1..=LAST).map(secret)));
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(7)));
        append(&mut log, vec![entry(LAST + 1)]).await.unwrap();
        sweep(&mut log).await.unwrap();
        assert!(!has_secret(&disk.files()), "after {steps} steps and a second sweep");
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}
