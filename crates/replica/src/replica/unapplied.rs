//! Finds the placements in the part of the log that a starting replica has not applied.
//!
//! A node saves its commit index late, so the last committed entries wait for a leader after a
//! restart. If such an entry has set the goal `standby`, the node must start fenced all the same.

use std::io;

use conclave_proto::store::{Command, command, write};
use conclave_store::{Kind, RecordId};
use openraft::RaftLogReader;

use crate::log::LogStore;

/// A write of the record `Placement`. The write may conflict, or may never be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnappliedPlacement {
    /// The log index of the write.
    pub log_index: u64,
    /// The encoded record.
    pub blob: Vec<u8>,
}

/// Reads the log from the index `next` on. Closes its handle of the log.
pub(super) async fn find_placements(
    mut log: LogStore,
    mut next: u64,
) -> io::Result<Vec<UnappliedPlacement>> {
    let end = log.log_state()?.last_log_id.map_or(0, |last| last.index + 1);
    let mut found = Vec::new();
    while next < end {
        let entries = log.limited_get_log_entries(next, end).await?;
        let last = entries.last().ok_or_else(|| io::Error::other("the Raft log has a gap"))?;
        next = last.log_id.index + 1;
        for entry in entries {
            // A malformed command stops the replica if it is ever applied.
            let Some(Ok(command)) = entry.payload.command.map(|it| it.decode()) else {
                continue;
            };
            let blobs = placements_in(command);
            let log_index = entry.log_id.index;
            found.extend(blobs.into_iter().map(|blob| UnappliedPlacement { log_index, blob }));
        }
    }
    Ok(found)
}

fn placements_in(command: Command) -> Vec<Vec<u8>> {
    let writes = match command.op {
        Some(command::Op::Batch(batch)) => {
            batch.txns.into_iter().flat_map(|txn| txn.writes).collect()
        }
        Some(command::Op::MemberChange(change)) => change.writes,
        _ => Vec::new(),
    };
    let placement = RecordId::singleton(Kind::Placement);
    let mut blobs = Vec::new();
    for write in writes {
        if let (Ok(id), Some(write::Op::Put(blob))) = (RecordId::parse(&write.record), write.op)
            && id == placement
        {
            blobs.push(blob);
        }
    }
    blobs
}
