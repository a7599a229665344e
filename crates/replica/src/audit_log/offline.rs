//! The audit files in a recovery: reads those of a stopped node, and prunes their copies.

use std::fs;
use std::path::Path;

use conclave_audit::segment::Reader;
use conclave_audit::{Head, check_chain_entry};
use conclave_proto::audit::ChainEntry;

use super::error::AuditLogError;
use super::gap::Gap;
use super::layout::{ChainEnd, ChainPosition, segment_path};
use super::scan::list_files;
use crate::disk::OnFile;

/// Gives each entry from `start` to `end` to `take`. The entries are authentic only if the call
/// succeeds.
pub(crate) fn read_chain(
    dir: &Path,
    start: &ChainPosition,
    end: ChainEnd,
    take: &mut impl FnMut(&ChainEntry),
) -> Result<(), AuditLogError> {
    let (mut at, mut number) = (ChainEnd::of(&start.head), start.segment);
    while at.size < end.size {
        let path = segment_path(dir, number);
        let (bytes, file) = (fs::read(&path).on(&path)?, || path.clone());
        let (_, mut reader) = Reader::open(&bytes)
            .map_err(|source| AuditLogError::Header { file: file(), source })?;
        while at.size < end.size {
            let offset = reader.offset();
            let frame = reader
                .next_frame()
                .map_err(|source| AuditLogError::Frame { file: file(), source })?;
            let Some(frame) = frame else { break };
            check_chain_entry(&at.hash, at.size, &frame.chain_entry)
                .map_err(|source| AuditLogError::Chain { file: file(), offset, source })?;
            at = ChainEnd::after(&frame.chain_entry);
            take(&frame.chain_entry);
        }
        number += 1;
    }
    match at == end {
        true => Ok(()),
        false => {
            Err(AuditLogError::Differs { dir: dir.to_owned(), found: at.size, named: end.size })
        }
    }
}

/// Deletes the copies of the files in `gap`. If it reaches the `head` of the snapshot, the later files
/// go too, because the entries from the Raft log then begin a segment of their own.
pub(crate) fn discard_gap(dir: &Path, gap: &Gap, head: &Head) -> Result<(), AuditLogError> {
    for (number, path) in list_files(dir)? {
        if number < gap.until.segment || gap.until.head == *head {
            fs::remove_file(&path).on(&path)?;
        }
    }
    Ok(())
}
