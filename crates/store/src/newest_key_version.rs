//! The place of the newest key version in the Raft log, which tells whether a backup has all key
//! material. The record is public, so a sealed node has an answer too.
//!
//! A decision knows only the index of its view, and commits later. So a backup that begins between
//! the decision and the commit counts as complete.

use conclave_proto::record::Backups;
use prost::Message;

use crate::{LogIndex, Write, public};

/// The write for a txn that adds a key version, decided on a view up to `applied`. Needs no guard,
/// so concurrent creations of keys do not conflict.
pub fn write(applied: LogIndex) -> Write {
    let mark = Backups { key_version_after_index: applied.0, ..Backups::default() };
    Write::put(public::NEWEST_KEY_VERSION.id, mark.encode_to_vec())
}
