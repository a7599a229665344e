//! Reads a snapshot file of format 1: frames of `length u32 ‖ crc32c u32 ‖ item`, then the SHA-256
//! of all frames.

use conclave_audit::Head;
use conclave_crypto::sha256;
use conclave_proto::raft::{LogId, SnapshotMeta};
use conclave_proto::store::snapshot_item::Item;
use conclave_proto::store::{SnapshotHeader, SnapshotItem};
use prost::Message;

use super::state::{State, parse_id, parse_set};

/// Returns the state and its last log entry. An error names the damage.
pub(crate) fn parse(file: &[u8], domain: &[u8; 16]) -> Result<(State, LogId), String> {
    let (mut frames, digest) = file.split_last_chunk::<32>().ok_or("the file is truncated")?;
    if sha256(&[frames]) != *digest {
        return Err("the SHA-256 at the end of the file does not match".to_owned());
    }
    let Item::Header(header) = next_item(&mut frames)? else {
        return Err("the file does not begin with a header".to_owned());
    };
    let (mut state, last) = begin(&header, domain)?;
    loop {
        match next_item(&mut frames)? {
            Item::Record(record) => {
                let id = parse_id(&record.id)?;
                let parent = (!record.parent.is_empty()).then(|| parse_id(&record.parent));
                state.put(id, record.blob, parent.transpose()?);
                state.records.entry(id).or_default().last_use = record.last_use;
            }
            Item::ChildSet(item) => {
                let set = state.sets.get_mut(&parse_set(item.child_set.as_ref())?);
                set.ok_or("a child set has no records")?.chain = item.chain;
            }
            Item::Session(item) => {
                let session = state.sessions.entry(item.session).or_default();
                (session.raft_id, session.floor) = (item.raft_id, item.floor);
                session.sequences.extend(item.outcomes.iter().map(|outcome| outcome.sequence));
            }
            Item::IdempotencyKey(item) => state.add_idempotency_key(item.idempotency_key),
            Item::Trailer(_) if frames.is_empty() => break,
            Item::Header(_) | Item::Counter(_) | Item::Trailer(_) => {
                return Err("an item is misplaced".to_owned());
            }
        }
    }
    match state.records.len() as u64 == header.records {
        true => Ok((state, last)),
        false => Err("the number of records differs from the header".to_owned()),
    }
}

fn begin(header: &SnapshotHeader, domain: &[u8; 16]) -> Result<(State, LogId), String> {
    if header.domain_id != domain || (header.format, header.feature_level) != (1, 1) {
        return Err("the snapshot is of another domain or format".to_owned());
    }
    let last = SnapshotMeta::decode(&*header.raft).ok().and_then(|meta| meta.last_log_id);
    let last = last.filter(|id| id.index == header.applied_index);
    let head = Head::from_parts(header.audit_size, &header.audit_hash, &header.audit_frontier);
    let mut state = State::new(head.map_err(|error| error.to_string())?);
    state.time_ms = header.time_ms;
    Ok((state, last.ok_or("the header names no last log entry")?))
}

/// The SHA-256 covers the frame's checksum.
fn next_item(frames: &mut &[u8]) -> Result<Item, &'static str> {
    let truncated = "a frame is truncated";
    let ([length @ .., _, _, _, _], rest) = frames.split_first_chunk::<8>().ok_or(truncated)?;
    let length = u32::from_be_bytes(*length) as usize;
    let (payload, rest) = rest.split_at_checked(length).ok_or(truncated)?;
    *frames = rest;
    SnapshotItem::decode(payload).ok().and_then(|item| item.item).ok_or("an item is malformed")
}
