//! A simulated disk. Writes to the Raft log become durable in order, after a random time. A crash loses the other writes.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeBounds;

use conclave_proto::audit::ChainEntry;
use conclave_proto::store::SnapshotItem;
use conclave_replica::types::{Entry, LogId, Vote};
use conclave_seal::EpochNumber;
use futures::channel::oneshot;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};
use tokio::sync::mpsc;

use super::executor::{Shared, rng, sleep_ms, spawn};
use super::runtime::Types;

/// The items of the store, and the audit log up to the snapshot.
pub(super) type SnapshotData = (Vec<SnapshotItem>, Vec<ChainEntry>);
pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotData>;

/// The data that survives a crash.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) shares: BTreeMap<EpochNumber, Vec<u8>>,
    pub(super) snapshot: Option<Snapshot>,
    /// The longest additional time for a sync.
    pub(super) stall_ms_max: u64,
    log: LogContent,
}

#[derive(Clone, Default)]
struct LogContent {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

/// Changes the durable log, and reports the end of the write.
type Write = Box<dyn FnOnce(&mut LogContent) + Send>;

/// The Raft log of one process.
#[derive(Clone)]
pub(super) struct Log {
    cache: Shared<LogContent>,
    writes: mpsc::UnboundedSender<Write>,
}

impl Log {
    pub(super) fn open(disk: Shared<Disk>) -> Self {
        let cache = Shared::new(disk.with(|it| it.log.clone()));
        let (writes, mut queue) = mpsc::unbounded_channel::<Write>();
        spawn(async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, usize::MAX).await > 0 {
                sleep_ms(rng().u64(1..=5 + disk.with(|it| it.stall_ms_max))).await;
                disk.with(|it| batch.drain(..).for_each(|write| write(&mut it.log)));
            }
        });
        Self { cache, writes }
    }

    fn write(
        &self,
        change: impl Fn(&mut LogContent) + Send + 'static,
        synced: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        self.cache.with(&change);
        let write = move |log: &mut LogContent| {
            change(log);
            synced();
        };
        self.writes.send(Box::new(write)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    async fn write_durably(
        &self,
        change: impl Fn(&mut LogContent) + Send + 'static,
    ) -> io::Result<()> {
        let (sender, synced) = oneshot::channel();
        self.write(change, || sender.send(()).unwrap_or_default())?;
        synced.await.map_err(io::Error::other)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(self.cache.with(|log| LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.entries.values().next_back().map(|it| it.log_id).or(log.purged),
        }))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.write_durably(move |log| log.vote = Some(vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.write(move |log| log.committed = committed, || ())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.cache.with(|log| log.committed))
    }

    async fn append<I: IntoIterator<Item = Entry> + Send>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types>,
    ) -> io::Result<()> {
        let entries: Vec<_> = entries.into_iter().map(|it| (it.log_id.index, it)).collect();
        self.write(move |log| log.entries.extend(entries.clone()), || flushed.io_completed(Ok(())))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let end = last.map_or(0, |it| it.index + 1);
        self.write_durably(move |log| log.entries.retain(|index, _| *index < end)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let purge = move |log: &mut LogContent| {
            log.entries.retain(|index, _| *index > upto.index);
            log.purged = Some(upto);
        };
        self.write(purge, || ())
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.cache.with(|log| log.entries.range(range).map(|(_, it)| it.clone()).collect()))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache.with(|log| log.vote))
    }

    /// Like the server's log, returns nothing if a purge has just removed `start`.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let has_start = self.cache.with(|log| log.entries.contains_key(&start));
        self.try_get_log_entries(start..if has_start { end } else { start }).await
    }
}
