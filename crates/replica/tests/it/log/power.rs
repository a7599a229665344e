//! Injects a power loss at every disk operation. Any subset of the unsynced sectors and file names
//! may survive. The log must keep all acknowledged writes, open, accept new entries, and open
//! again.

use crate::log_support::disk::SimDir;
use crate::log_support::{all, append, begin_append, entry, id, open_small, vote};
use conclave_replica::log::LogStore;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

struct Acknowledgements {
    acked: u64,
    appended: u64,
    voted: u64,
    purged: u64,
}

/// The number of consecutive disk operations at which the power fails.
const STEPS: u64 = 120;
/// The number of random outcomes for each power loss.
const SEEDS: u64 = 6;

#[tokio::test]
async fn acknowledged_entries_survive_a_power_loss_at_every_step() {
    let (mut rolled_on, mut acked, mut cut) = (0, 0, 0);
    for run in 0..STEPS * SEEDS {
        let disk = SimDir::new(run);
        disk.lose_power_after(1 + run / SEEDS);
        let mut acks = Acknowledgements { acked: 0, appended: 0, voted: 0, purged: 0 };
        if let Ok(log) = open_small(&disk) {
            write_until_power_fails(log, &mut acks).await;
        }
        assert!(!disk.has_power());
        // The power fails repeatedly while the log is opened.
        let mut files = disk.after_power_loss();
        for steps in 1..4 {
            let disk = SimDir::with(run + steps, &files);
            disk.lose_power_after(steps * 2);
            drop(open_small(&disk));
            files = disk.after_power_loss();
        }
        let disk = SimDir::with(run, &files);
        let mut log = open_small(&disk).unwrap_or_else(|error| panic!("run {run}: {error}"));
        let state = log.log_state().unwrap();
        let last = state.last_log_id.map_or(0, |last| last.index);
        let purged = state.last_purged_log_id.map_or(0, |purged| purged.index);
        let Acknowledgements { acked: last_acked, appended, .. } = acks;
        assert!(last >= last_acked && last <= appended, "run {run}: {last} of {last_acked}");
        assert!(purged >= acks.purged, "run {run}");
        assert_eq!(all(&mut log).await, (purged + 1..=last).map(entry).collect::<Vec<_>>());
        let term = log.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
        assert!(term >= acks.voted, "run {run}: vote {} lost", acks.voted);
        acked += last_acked;
        rolled_on += u64::from(last > last_acked);
        cut += u64::from(last < appended);
        for index in last + 1..last + 9 {
            append(&mut log, vec![entry(index)]).await.unwrap();
        }
        drop(log);
        let mut log = open_small(&disk).unwrap();
        assert_eq!(all(&mut log).await, (purged + 1..last + 9).map(entry).collect::<Vec<_>>());
    }
    println!("{acked} acknowledged; {rolled_on} runs kept entries beyond, {cut} lost some of them");
    assert!(acked > STEPS * SEEDS && rolled_on > SEEDS && cut > SEEDS);
}

async fn write_until_power_fails(mut log: LogStore, acks: &mut Acknowledgements) {
    let mut purged = 0;
    loop {
        let mut waiting = Vec::new();
        for size in 1..4 {
            let entries = (acks.appended + 1..=acks.appended + size).map(entry).collect();
            let Ok(flushed) = begin_append(&mut log, entries).await else { return };
            acks.appended += size;
            waiting.push((acks.appended, flushed));
        }
        for (index, flushed) in waiting {
            let Ok(()) = flushed.await else { return };
            acks.acked = index;
        }
        let Ok(()) = log.save_vote(&vote(acks.voted + 1)).await else { return };
        acks.voted += 1;
        // A purge becomes durable with the next durable operation.
        acks.purged = purged;
        if acks.appended > 20 {
            purged = acks.appended - 15;
            let Ok(()) = log.purge(id(purged)).await else { return };
        }
    }
}
