//! The bytes of the Raft log. A segment file has a header and batches. A batch consists of records,
//! and is stored in sectors. See docs/formats.md.

pub(super) mod history;
pub(super) mod ids;
pub(super) mod record;
pub(super) mod sector;
pub(super) mod segment;
