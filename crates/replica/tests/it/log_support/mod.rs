//! Helpers for the log tests: deterministic entries, and appends that wait for durability.

pub(crate) mod disk;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use conclave_replica::log::{LogOwner, LogStore, OpenError};
use conclave_replica::types::{
    Command, Entry, Flushed, Leader, LogId, Membership, Payload, PeerNode, Types, Vote,
};
use conclave_store::FEATURE_LEVEL;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use openraft::type_config::TypeConfigExt;

pub(crate) const OWNER: LogOwner = LogOwner { domain: [0xd0; 16], raft_id: 1 };

/// Opens or creates a log on the real file system.
pub(crate) fn open(dir: &Path) -> LogStore {
    LogStore::open(&dir.join("raft"), OWNER).expect("an intact log")
}

/// A small size, to get many segments. Each segment holds three batches and the closing batch.
pub(crate) const SMALL: u32 = 20 << 10;

/// Opens or creates the log on a simulated disk, in [`SMALL`] segments.
pub(crate) fn open_small(dir: &disk::SimDir) -> Result<LogStore, OpenError> {
    LogStore::open_on(Arc::new(dir.clone()), OWNER, SMALL)
}

/// The log id of an index, in term 1 under leader 1.
pub(crate) fn id(index: u64) -> LogId {
    LogId::new(Leader { term: 1, node_id: 1 }, index)
}

/// An entry with a unique command of 40 to 440 bytes, derived from the index. Its feature level
/// chooses the hash of the batch: the first entries have level 1, and the others the newest.
pub(crate) fn entry(index: u64) -> Entry {
    let seed = index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let bytes = 40 + (seed >> 32) % 400;
    let mut command: Vec<u8> =
        (0..bytes).map(|i| (seed.rotate_left(i as u32 % 64) ^ i) as u8).collect();
    // The field with the level, and an unknown field with the rest.
    let level = if index < 4 { 1 } else { FEATURE_LEVEL as u8 };
    let rest = bytes - 5;
    command[..5].copy_from_slice(&[0x08, level, 0x7a, rest as u8 | 0x80, (rest >> 7) as u8]);
    let command = Bytes::from(command);
    Entry {
        log_id: id(index),
        payload: Payload { command: Some(Command::from_bytes(command)), membership: None },
    }
}

/// An entry that carries a command and a membership at once.
pub(crate) fn member_entry(index: u64) -> Entry {
    let node =
        |n: u64| (n, PeerNode { name: format!("node-{n}"), peer: format!("10.0.0.{n}:7101") });
    let nodes =
        [node(1), node(2), node(3)].into_iter().collect::<std::collections::BTreeMap<_, _>>();
    let configs = vec![[1, 2].into(), [1, 2, 3].into()];
    let mut entry = entry(index);
    entry.payload.membership = Some(Membership::new(configs, nodes).expect("a joint membership"));
    entry
}

pub(crate) fn vote(term: u64) -> Vote {
    Vote { leader_id: Leader { term, node_id: 1 }, committed: term.is_multiple_of(2) }
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Starts an append. The returned future waits until the entries are durable.
pub(crate) async fn begin_append(
    log: &mut LogStore,
    entries: Vec<Entry>,
) -> std::io::Result<impl Future<Output = std::io::Result<()>> + use<>> {
    let (done, response) = Types::oneshot();
    log.append(entries, Flushed::signal(done)).await?;
    Ok(async { response.await.expect("an answer") })
}

/// Appends and waits until the entries are durable.
pub(crate) async fn append(log: &mut LogStore, entries: Vec<Entry>) -> std::io::Result<()> {
    begin_append(log, entries).await?.await
}

/// Reads all entries.
pub(crate) async fn all(log: &mut LogStore) -> Vec<Entry> {
    log.try_get_log_entries(0..).await.expect("a readable log")
}
